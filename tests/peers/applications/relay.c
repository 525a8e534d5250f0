/* Delays the UDP datagrams between nodes on 127.0.0.1, without netem or privileges. applications.py runs it.
 *
 * Usage: relay MICROSECONDS ADVERTISED:LISTEN...
 *
 * Each node listens on one port, and advertises another, which the relay owns. A datagram from node A to B's
 * advertised port goes to B from A's advertised port, so the response takes the same way back. Datagrams from
 * other senders are dropped. The relay prints "ready" once it listens, and exits when its stdin is closed.
 *
 * One thread serves each advertised port, and the socket's receive buffer is its queue. The delay starts at
 * the kernel's timestamp of arrival, so the delays of queued datagrams overlap. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/udp.h>
#include <pthread.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { NODES_MAX = 16, QUEUE_BYTES = 16 << 20, NANOSECONDS_PER_SECOND = 1000000000 };

struct node {
    int advertised_socket;
    struct sockaddr_in listen_address;
};

/* The datagrams that a node sent with one system call. They stay together, as they do on plain loopback,
 * because the receiver would otherwise use more CPU time. */
struct batch {
    char bytes[1 << 16];
    size_t length;
    uint16_t segment_bytes; /* 0 for a single datagram. */
    struct sockaddr_in source;
    struct timespec arrival;
};

static struct node nodes[NODES_MAX];
static int node_count;
static long delay_microseconds;

static struct sockaddr_in loopback(uint16_t port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void set_option(int fd, int level, int option, int value) {
    if (setsockopt(fd, level, option, &value, sizeof value)) err(1, "cannot set socket option %d", option);
}

static int open_socket(uint16_t port) {
    struct sockaddr_in address = loopback(port);
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    if (fd < 0) err(1, "cannot create a socket");
    set_option(fd, SOL_SOCKET, SO_RCVBUF, QUEUE_BYTES);
    set_option(fd, SOL_SOCKET, SO_TIMESTAMPNS, 1);
    set_option(fd, SOL_UDP, UDP_GRO, 1);
    if (bind(fd, (struct sockaddr *)&address, sizeof address)) err(1, "cannot listen on UDP port %d", port);
    return fd;
}

static void receive_batch(const struct node *to, struct batch *batch) {
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(struct timespec)) + CMSG_SPACE(sizeof(int))];
    struct iovec data = {batch->bytes, sizeof batch->bytes};
    struct msghdr message = {
        .msg_name = &batch->source, .msg_namelen = sizeof batch->source,
        .msg_iov = &data, .msg_iovlen = 1,
        .msg_control = control, .msg_controllen = sizeof control,
    };
    ssize_t length = recvmsg(to->advertised_socket, &message, 0);
    if (length < 0) err(1, "cannot receive a datagram");
    batch->length = length;
    int segment_bytes = 0;
    for (struct cmsghdr *item = CMSG_FIRSTHDR(&message); item; item = CMSG_NXTHDR(&message, item)) {
        if (item->cmsg_level == SOL_SOCKET && item->cmsg_type == SCM_TIMESTAMPNS)
            memcpy(&batch->arrival, CMSG_DATA(item), sizeof batch->arrival);
        if (item->cmsg_level == SOL_UDP && item->cmsg_type == UDP_GRO)
            memcpy(&segment_bytes, CMSG_DATA(item), sizeof segment_bytes);
    }
    batch->segment_bytes = segment_bytes;
}

static void send_batch(const struct node *from, struct node *to, struct batch *batch) {
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof batch->segment_bytes)] = {0};
    struct iovec data = {batch->bytes, batch->length};
    struct msghdr message = {
        .msg_name = &to->listen_address, .msg_namelen = sizeof to->listen_address,
        .msg_iov = &data, .msg_iovlen = 1,
        .msg_control = control, .msg_controllen = sizeof control,
    };
    struct cmsghdr *item = CMSG_FIRSTHDR(&message);
    item->cmsg_level = SOL_UDP;
    item->cmsg_type = UDP_SEGMENT;
    item->cmsg_len = CMSG_LEN(sizeof batch->segment_bytes);
    memcpy(CMSG_DATA(item), &batch->segment_bytes, sizeof batch->segment_bytes);
    if (sendmsg(from->advertised_socket, &message, 0) < 0) err(1, "cannot send %zu bytes", batch->length);
}

static void wait_until_due(struct timespec arrival) {
    long nanoseconds = arrival.tv_nsec + delay_microseconds * 1000;
    struct timespec due = {
        arrival.tv_sec + nanoseconds / NANOSECONDS_PER_SECOND, nanoseconds % NANOSECONDS_PER_SECOND};
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    /* Even a timer that has already expired is costly in a virtual machine. */
    if (now.tv_sec > due.tv_sec || (now.tv_sec == due.tv_sec && now.tv_nsec >= due.tv_nsec)) return;
    clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &due, NULL); // pace: This is the network's delay.
}

static void *serve(void *destination) {
    struct batch batch = {0};
    for (;;) {
        receive_batch(destination, &batch);
        wait_until_due(batch.arrival);
        for (struct node *from = nodes; from < nodes + node_count; from++)
            if (from->listen_address.sin_port == batch.source.sin_port) send_batch(from, destination, &batch);
    }
    return NULL;
}

int main(int argc, char **argv) {
    node_count = argc - 2;
    if (node_count < 2 || node_count > NODES_MAX || sscanf(argv[1], "%ld", &delay_microseconds) != 1)
        errx(2, "usage: relay MICROSECONDS ADVERTISED:LISTEN..., with 2 to %d pairs of ports", NODES_MAX);
    for (int index = 0; index < node_count; index++) {
        uint16_t advertised_port, listen_port;
        if (sscanf(argv[index + 2], "%hu:%hu", &advertised_port, &listen_port) != 2)
            errx(2, "cannot parse %s: expected two ports, as in 7513:7510", argv[index + 2]);
        nodes[index] = (struct node){open_socket(advertised_port), loopback(listen_port)};
    }
    /* A network does not wait for a free core. The threads inherit both settings. */
    prctl(PR_SET_TIMERSLACK, 1L);
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1}))
        warn("cannot get real-time priority, so busy cores will lengthen the delay");
    for (int index = 0; index < node_count; index++) {
        pthread_t thread;
        errno = pthread_create(&thread, NULL, serve, &nodes[index]);
        if (errno) err(1, "cannot start a thread");
    }
    puts("ready");
    fflush(stdout);
    while (getchar() != EOF) {}
    return 0;
}
