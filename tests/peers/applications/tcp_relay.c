/* Delays the bytes of TCP connections on 127.0.0.1, as relay.c delays datagrams. replicated.py runs it.
 *
 * Usage: tcp_relay MICROSECONDS ADVERTISED:LISTEN...
 *
 * The relay accepts connections on each advertised port, and connects each of them to the port on which the
 * server listens. It prints "ready" once it listens, and exits when its stdin is closed.
 *
 * One thread serves each direction of a connection. It keeps reading while earlier bytes wait in its queue,
 * because a socket merges the bytes that it holds, and their times of arrival would be lost. It stops reading
 * only while the receiver's buffer is full, which limits the queue. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

enum { ROUTES_MAX = 16, READ_BYTES = 1 << 16, NANOSECONDS_PER_SECOND = 1000000000 };

struct route {
    int advertised_socket;
    struct sockaddr_in listen_address;
};

struct direction {
    int from, to;
};

/* The bytes of one read. An empty chunk marks the end of the stream. */
struct chunk {
    STAILQ_ENTRY(chunk) link;
    int64_t due_nanoseconds;
    size_t length;
    char bytes[];
};

static long delay_microseconds;

static void *allocate(size_t bytes) {
    void *memory = malloc(bytes);
    if (!memory) err(1, "cannot allocate %zu bytes", bytes);
    return memory;
}

static pthread_t start_thread(void *(*function)(void *), void *argument) {
    pthread_t thread;
    errno = pthread_create(&thread, NULL, function, argument);
    if (errno) err(1, "cannot start a thread");
    return thread;
}

static int64_t now_nanoseconds(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NANOSECONDS_PER_SECOND + now.tv_nsec;
}

static struct sockaddr_in loopback(uint16_t port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

static void enable_option(int fd, int level, int option) {
    if (setsockopt(fd, level, option, &(int){1}, sizeof(int))) err(1, "cannot set socket option %d", option);
}

static int create_socket(void) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    if (fd < 0) err(1, "cannot create a socket");
    return fd;
}

static int open_listener(uint16_t port) {
    struct sockaddr_in address = loopback(port);
    int fd = create_socket();
    enable_option(fd, SOL_SOCKET, SO_REUSEADDR);
    if (bind(fd, (struct sockaddr *)&address, sizeof address) || listen(fd, SOMAXCONN))
        err(1, "cannot listen on TCP port %d", port);
    return fd;
}

/* Waits for bytes or for the end of the stream. An error also counts as the end. */
static struct chunk *receive_chunk(int fd) {
    char bytes[READ_BYTES];
    ssize_t length = recv(fd, bytes, sizeof bytes, 0);
    if (length < 0) length = 0;
    struct chunk *chunk = allocate(sizeof *chunk + length);
    chunk->due_nanoseconds = now_nanoseconds() + delay_microseconds * 1000;
    chunk->length = length;
    memcpy(chunk->bytes, bytes, length);
    return chunk;
}

/* Waits for at most this long, and returns whether `fd` has become readable. ppoll ignores a negative `fd`. */
static bool becomes_readable(int fd, int64_t nanoseconds) {
    struct timespec timeout = {nanoseconds / NANOSECONDS_PER_SECOND, nanoseconds % NANOSECONDS_PER_SECOND};
    return ppoll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, &timeout, NULL) > 0;
}

/* Copies one direction of a connection until the sender closes it. */
static void *copy_stream(void *argument) {
    const struct direction *direction = argument;
    STAILQ_HEAD(, chunk) queue = STAILQ_HEAD_INITIALIZER(queue);
    int from = direction->from; /* -1 after the end of the stream. */
    while (from >= 0 || !STAILQ_EMPTY(&queue)) {
        struct chunk *first = STAILQ_FIRST(&queue);
        int64_t remaining = first ? first->due_nanoseconds - now_nanoseconds() : 0;
        if (first && remaining <= 0) {
            /* If the receiver has closed its connection, the other direction passes that on. */
            send(direction->to, first->bytes, first->length, MSG_NOSIGNAL);
            STAILQ_REMOVE_HEAD(&queue, link);
            free(first);
        } else if (!first || becomes_readable(from, remaining)) {
            struct chunk *chunk = receive_chunk(from);
            STAILQ_INSERT_TAIL(&queue, chunk, link);
            if (chunk->length == 0) from = -1;
        }
    }
    shutdown(direction->to, SHUT_WR);
    return NULL;
}

static void *serve_connection(void *argument) {
    struct direction *requests = argument;
    struct direction responses = {requests->to, requests->from};
    enable_option(requests->from, IPPROTO_TCP, TCP_NODELAY);
    enable_option(requests->to, IPPROTO_TCP, TCP_NODELAY);
    pthread_t other = start_thread(copy_stream, &responses);
    copy_stream(requests);
    pthread_join(other, NULL);
    close(requests->from);
    close(requests->to);
    free(requests);
    return NULL;
}

static void *accept_connections(void *argument) {
    struct route *route = argument;
    for (;;) {
        int client = accept(route->advertised_socket, NULL, NULL);
        if (client < 0) err(1, "cannot accept a connection");
        int server = create_socket();
        if (connect(server, (struct sockaddr *)&route->listen_address, sizeof route->listen_address)) {
            close(server);
            close(client);
            continue;
        }
        struct direction *requests = allocate(sizeof *requests);
        *requests = (struct direction){client, server};
        pthread_detach(start_thread(serve_connection, requests));
    }
    return NULL;
}

int main(int argc, char **argv) {
    static struct route routes[ROUTES_MAX];
    int route_count = argc - 2;
    if (route_count < 1 || route_count > ROUTES_MAX || sscanf(argv[1], "%ld", &delay_microseconds) != 1)
        errx(2, "usage: tcp_relay MICROSECONDS ADVERTISED:LISTEN..., with 1 to %d pairs of ports", ROUTES_MAX);
    for (int index = 0; index < route_count; index++) {
        uint16_t advertised_port, listen_port;
        if (sscanf(argv[index + 2], "%hu:%hu", &advertised_port, &listen_port) != 2)
            errx(2, "cannot parse %s: expected two ports, as in 7504:7501", argv[index + 2]);
        routes[index] = (struct route){open_listener(advertised_port), loopback(listen_port)};
    }
    /* A network does not wait for a free core. The threads inherit both settings. */
    prctl(PR_SET_TIMERSLACK, 1L);
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){.sched_priority = 1}))
        warn("cannot get real-time priority, so busy cores will lengthen the delay");
    for (int index = 0; index < route_count; index++) start_thread(accept_connections, &routes[index]);
    puts("ready");
    fflush(stdout);
    while (getchar() != EOF) {}
    return 0;
}
