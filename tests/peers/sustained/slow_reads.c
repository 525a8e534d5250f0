/* A library for LD_PRELOAD that delays pread, as a network volume does when the data exceeds the page cache.
 *
 * Flotilla asks the page cache with preadv2(RWF_NOWAIT), past the C library. A system call filter answers each such call with
 * EAGAIN, as the kernel does for a page that is not cached.
 *
 * SLOW_READS_CONTROL names a file of two 64-bit words that sustained.py shares with all nodes: the delay in
 * microseconds (0 turns it off), and the number of reads that were delayed. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static uint64_t *control;

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("SLOW_READS_CONTROL");
    int file = path ? open(path, O_RDWR) : -1;
    control = mmap(NULL, 2 * sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (control == MAP_FAILED) abort();
    close(file);
}

__attribute__((constructor)) static void hide_page_cache(void) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_preadv2, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EAGAIN),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) abort();
}

ssize_t pread64(int file, void *buffer, size_t bytes, off64_t offset) {
    uint64_t delay = control ? __atomic_load_n(&control[0], __ATOMIC_RELAXED) : 0;
    if (delay) {
        __atomic_fetch_add(&control[1], 1, __ATOMIC_RELAXED);
        usleep(delay);
    }
    return syscall(SYS_pread64, file, buffer, bytes, offset);
}
