/* Serves an image file through FUSE with the latency and the limits of a network volume. cloud.py puts a loop device and a file
 * system on top of it, so that every read of a server that misses the page cache arrives here, including the kernel's read-ahead.
 *
 *     cloud_disk IMAGE CONTROL DEVICE
 *
 * The program mounts itself on the existing file DEVICE, prints a line, and serves until it is killed. CONTROL is a file with the
 * 64-bit words of `struct control`, which cloud.py shares. A request is carried out at once, and only its reply is delayed. One
 * thread therefore serves any number of requests at a time. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define TRANSFER_BYTES_MAX (1 << 20)
#define NS_PER_SECOND 1000000000LL
/* A volume that was idle may catch up on this much of its allowance at once. */
#define BURST_NS 20000000

static volatile struct control {
    /* The limits, each of which is off if it is 0. Reads and writes share them. */
    int64_t latency_us, iops, bytes_per_second;
    /* The totals since the start. */
    int64_t reads, read_bytes, writes, written_bytes;
} *control;

/* A reply to a read or a write that is not due yet. The replies form a queue in the order of their times. */
struct delayed {
    struct delayed *next;
    int64_t due_ns;
    uint64_t request;
    int error;
    size_t length;
    _Alignas(8) char body[];
};

static struct delayed *first, **last = &first;
static int fuse, image;

static int64_t now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * NS_PER_SECOND + time.tv_nsec;
}

static int64_t larger(int64_t one, int64_t two) { return one > two ? one : two; }

static void reply(uint64_t request, int error, void *body, size_t length) {
    struct fuse_out_header header = {.len = sizeof header + length, .error = -error, .unique = request};
    struct iovec parts[] = {{&header, sizeof header}, {body, length}};
    /* ENOENT means that the request was interrupted. */
    if (writev(fuse, parts, 2) < 0 && errno != ENOENT) err(1, "cannot reply");
}

/* Queues an empty reply with room for `length` bytes, which is due when the volume would have transferred `bytes`. */
static struct delayed *delay(uint64_t request, int64_t bytes, size_t length) {
    static int64_t busy_until_ns;
    int64_t now = now_ns(), iops = control->iops, rate = control->bytes_per_second;
    int64_t cost_ns = larger(iops ? NS_PER_SECOND / iops : 0, rate ? bytes * NS_PER_SECOND / rate : 0);
    busy_until_ns = larger(busy_until_ns, now - BURST_NS) + cost_ns;
    struct delayed *entry = malloc(sizeof *entry + length);
    if (!entry) err(1, "cannot queue a reply");
    *entry = (struct delayed){.due_ns = larger(busy_until_ns, now + control->latency_us * 1000), .request = request};
    *last = entry;
    last = &entry->next;
    return entry;
}

static void serve_read(uint64_t request, const struct fuse_read_in *in) {
    struct delayed *entry = delay(request, in->size, in->size);
    ssize_t done = pread(image, entry->body, in->size, in->offset);
    if (done < 0) entry->error = errno;
    else entry->length = done;
    control->reads += 1;
    control->read_bytes += in->size;
}

static void serve_write(uint64_t request, const struct fuse_write_in *in) {
    struct delayed *entry = delay(request, in->size, sizeof(struct fuse_write_out));
    if (pwrite(image, in + 1, in->size, in->offset) == (ssize_t)in->size) {
        *(struct fuse_write_out *)entry->body = (struct fuse_write_out){.size = in->size};
        entry->length = sizeof(struct fuse_write_out);
    } else {
        entry->error = EIO;
    }
    control->writes += 1;
    control->written_bytes += in->size;
}

static void serve(const struct fuse_in_header *header) {
    const void *arguments = header + 1;
    switch (header->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = 7,
            .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = 256,
            .congestion_threshold = 256,
            .max_write = TRANSFER_BYTES_MAX,
            .time_gran = 1,
            .max_pages = TRANSFER_BYTES_MAX / 4096,
        };
        reply(header->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR: {
        struct fuse_attr_out out = {
            .attr_valid = 86400,
            .attr = {.ino = 1, .size = lseek(image, 0, SEEK_END), .mode = S_IFREG | 0600, .nlink = 1, .blksize = 4096},
        };
        reply(header->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_OPEN:
        reply(header->unique, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
        break;
    case FUSE_READ:
        serve_read(header->unique, arguments);
        break;
    case FUSE_WRITE:
        serve_write(header->unique, arguments);
        break;
    case FUSE_FSYNC: /* A network volume has no volatile cache, so a completed write is durable. */
    case FUSE_FLUSH:
    case FUSE_RELEASE:
        reply(header->unique, 0, NULL, 0);
        break;
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT: /* These requests get no reply. */
        break;
    default:
        reply(header->unique, ENOSYS, NULL, 0);
    }
}

/* Sends the replies that are due. Returns the time until the next one. */
static struct timespec send_due_replies(void) {
    while (first) {
        int64_t left = first->due_ns - now_ns();
        if (left > 0) return (struct timespec){.tv_sec = left / NS_PER_SECOND, .tv_nsec = left % NS_PER_SECOND};
        struct delayed *entry = first;
        reply(entry->request, entry->error, entry->body, entry->length);
        first = entry->next;
        free(entry);
    }
    last = &first;
    return (struct timespec){.tv_sec = 60};
}

int main(int count, char **arguments) {
    if (count != 4) errx(2, "usage: cloud_disk IMAGE CONTROL DEVICE");
    if ((image = open(arguments[1], O_RDWR)) < 0) err(1, "cannot open %s", arguments[1]);
    control = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, open(arguments[2], O_RDWR), 0);
    if (control == MAP_FAILED) err(1, "cannot map %s", arguments[2]);
    if ((fuse = open("/dev/fuse", O_RDWR | O_NONBLOCK)) < 0) err(1, "cannot open /dev/fuse");
    char options[80];
    snprintf(options, sizeof options, "fd=%d,rootmode=100000,user_id=0,group_id=0,allow_other", fuse);
    if (mount("cloud_disk", arguments[3], "fuse", 0, options)) err(1, "cannot mount on %s", arguments[3]);
    prctl(PR_SET_TIMERSLACK, 1000); /* The default would add 50 us to each delay. */
    puts("mounted");
    fflush(stdout);
    static _Alignas(8) char request[TRANSFER_BYTES_MAX + 8192];
    for (;;) {
        struct timespec timeout = send_due_replies();
        if (read(fuse, request, sizeof request) > 0) serve((const struct fuse_in_header *)request);
        else if (errno == EAGAIN) ppoll(&(struct pollfd){.fd = fuse, .events = POLLIN}, 1, &timeout, NULL);
        else if (errno == ENODEV) return 0; /* The device was unmounted. */
        else if (errno != EINTR && errno != ENOENT) err(1, "cannot read a request");
    }
}
