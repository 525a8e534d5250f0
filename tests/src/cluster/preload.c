// Stands between a process and the system: shifts its wall clock, and lets calls fail now and then, as a shared file says
// (`preload.rs`). What it does not know, it passes on.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { CLOCK, SOCKETS, ACCEPTS, OPENS, SYNCS, LOADS, KINDS };

// Numbers of 64 bits, as `preload.rs` writes and reads them.
static volatile struct {
    int64_t wrong[KINDS]; // milliseconds that the clock is ahead; of the others, every so many calls fail, 0: none
    int64_t met[KINDS];   // calls that it changed
} *orders;

__attribute__((constructor)) static void begin(void) {
    const char *file = getenv("FLOTILLA_TESTS_PRELOAD");
    int fd = file ? syscall(SYS_openat, AT_FDCWD, file, O_RDWR | O_CLOEXEC) : -1;
    if (fd < 0) return;
    void *map = mmap(0, sizeof *orders, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (map != MAP_FAILED) orders = map;
}

static int fails(int kind, int error) {
    static int64_t calls[KINDS];
    int64_t every = orders ? orders->wrong[kind] : 0;
    if (every == 0 || __atomic_add_fetch(&calls[kind], 1, __ATOMIC_RELAXED) % every) return 0;
    __atomic_add_fetch(&orders->met[kind], 1, __ATOMIC_RELAXED);
    errno = error;
    return 1;
}

// The function that would have been called, looked up once.
#define NEXT(name) ({ static __typeof__(name) *next; if (!next) next = dlsym(RTLD_NEXT, #name); next; })

// A load does not always call `pread`, so that call cannot hold it. But the threads of the store's read pool, which are
// named "read", begin each load by reading the clock.
static void hold_load(void) {
    char thread[16];
    if (!orders || !orders->wrong[LOADS] || prctl(PR_GET_NAME, thread) || strcmp(thread, "read")) return;
    __atomic_add_fetch(&orders->met[LOADS], 1, __ATOMIC_RELAXED);
    while (orders->wrong[LOADS]) usleep(10000);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    hold_load();
    int result = NEXT(clock_gettime)(clock, now);
    int64_t ahead = orders && clock == CLOCK_REALTIME ? orders->wrong[CLOCK] : 0;
    if (result || !ahead) return result;
    int64_t nanos = now->tv_nsec + ahead % 1000 * 1000000;
    now->tv_sec += ahead / 1000 + (nanos >= 1000000000) - (nanos < 0);
    now->tv_nsec = (nanos + 1000000000) % 1000000000;
    __atomic_add_fetch(&orders->met[CLOCK], 1, __ATOMIC_RELAXED);
    return 0;
}

ssize_t recvmsg(int fd, struct msghdr *message, int flags) {
    return fails(SOCKETS, ENOBUFS) ? -1 : NEXT(recvmsg)(fd, message, flags);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    return fails(SOCKETS, ENOBUFS) ? -1 : NEXT(sendmsg)(fd, message, flags);
}

int recvmmsg(int fd, struct mmsghdr *messages, unsigned count, int flags, struct timespec *timeout) {
    return fails(SOCKETS, ENOBUFS) ? -1 : NEXT(recvmmsg)(fd, messages, count, flags, timeout);
}

int sendmmsg(int fd, struct mmsghdr *messages, unsigned count, int flags) {
    return fails(SOCKETS, ENOBUFS) ? -1 : NEXT(sendmmsg)(fd, messages, count, flags);
}

int accept4(int fd, struct sockaddr *address, socklen_t *length, int flags) {
    return fails(ACCEPTS, EMFILE) ? -1 : NEXT(accept4)(fd, address, length, flags);
}

int fdatasync(int fd) {
    while (orders && orders->wrong[SYNCS] < 0) usleep(10000);
    return fails(SYNCS, EIO) ? -1 : NEXT(fdatasync)(fd);
}

// The mode is only there where a file may be made; passed on, it does no harm.
#define MODE(last) ({ va_list more; va_start(more, last); mode_t mode = va_arg(more, int); va_end(more); mode; })
#define OPEN(name) int name(const char *path, int flags, ...) { \
    return fails(OPENS, EMFILE) ? -1 : NEXT(name)(path, flags, MODE(flags)); }
#define OPENAT(name) int name(int folder, const char *path, int flags, ...) { \
    return fails(OPENS, EMFILE) ? -1 : NEXT(name)(folder, path, flags, MODE(flags)); }
OPEN(open)
OPEN(open64)
OPENAT(openat)
OPENAT(openat64)
