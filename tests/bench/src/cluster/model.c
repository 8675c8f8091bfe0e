/* Preloaded into the nodes of a model. It delays their syncs, and counts the processor time of their serial tasks.
 *
 * The time of each thread is cut into stretches at its waits, syncs and socket calls. A stretch belongs to
 *   - the journal, if it syncs a file of the journal,
 *   - the receiver of a lane, if it begins with a receive on that lane,
 *   - the sender of a lane, if it is a send on that lane.
 * The first two may include other work that follows on the same thread, so they are upper bounds. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <netinet/in.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { NODES = 3, LANES_MAX = 253, DESCRIPTORS_MAX = 1 << 20 };

/* The file $CHRONIK_BENCH_MODEL/PID. model.rs has the same layout. */
struct shared {
    /* Written by the benchmark. Nothing is counted while the delay is zero. */
    uint64_t delay_ns;
    uint64_t replication_ports[NODES];
    /* The durations of all syncs. */
    uint64_t syncing_ns;
    uint64_t journal_ns;
    struct {
        uint64_t receiver_ns, sender_ns;
    } lanes[LANES_MAX];
};

/* What a descriptor is. Lane N has the kind FIRST_LANE + N. */
enum { UNKNOWN, OTHER, JOURNAL, FIRST_LANE };
/* The value on which a mutex of Rust waits. Such a wait is a part of the present task. */
enum { CONTENDED = 2 };

static struct shared *shared;
static uint16_t kinds[DESCRIPTORS_MAX];
static unsigned lanes_seen;
static __thread uint64_t stretch_began_ns;
static __thread uint64_t *stretch_owner;

/* The function of the C library that this file replaces. */
#define REAL(name) \
    ({ \
        static __typeof__(name) *real; \
        if (!real) real = dlsym(RTLD_NEXT, #name); \
        real; \
    })

__attribute__((constructor)) static void open_shared(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("CHRONIK_BENCH_MODEL"), getpid());
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0 || ftruncate(file, sizeof *shared) != 0 ||
        (shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0)) == MAP_FAILED) {
        perror(path);
        _exit(1);
    }
    close(file);
}

static uint64_t delay_ns(void) { return shared ? __atomic_load_n(&shared->delay_ns, __ATOMIC_RELAXED) : 0; }

static uint64_t now_ns(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return now.tv_sec * 1000000000ull + now.tv_nsec;
}

/* Ends the thread's stretch, and begins one of `owner`, which may be NULL. */
static void cut(uint64_t *owner) {
    uint64_t now = delay_ns() ? now_ns(CLOCK_THREAD_CPUTIME_ID) : 0;
    if (stretch_owner && stretch_began_ns && now) __atomic_fetch_add(stretch_owner, now - stretch_began_ns, __ATOMIC_RELAXED);
    stretch_began_ns = now;
    stretch_owner = owner;
}

static void end_owned_stretch(void) {
    if (stretch_owner) cut(NULL);
}

static int is_replication(const struct sockaddr_in *address) {
    for (int node = 0; node < NODES; node++)
        if (address->sin_family == AF_INET && ntohs(address->sin_port) == shared->replication_ports[node]) return 1;
    return 0;
}

static int examine(int descriptor) {
    struct sockaddr_in own = {0}, peer = {0};
    if (getsockname(descriptor, (struct sockaddr *)&own, &(socklen_t){sizeof own}) == 0) {
        getpeername(descriptor, (struct sockaddr *)&peer, &(socklen_t){sizeof peer});
        if (!is_replication(&own) && !is_replication(&peer)) return OTHER;
        return FIRST_LANE + __atomic_fetch_add(&lanes_seen, 1, __ATOMIC_RELAXED) % LANES_MAX;
    }
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) < 0) return OTHER;
    const char *name = strrchr(path, '/');
    return name && strstr(name, "/journal-") ? JOURNAL : OTHER;
}

static int kind_of(int descriptor) {
    if (!delay_ns() || descriptor < 0 || descriptor >= DESCRIPTORS_MAX) return OTHER;
    if (kinds[descriptor] == UNKNOWN) kinds[descriptor] = examine(descriptor);
    return kinds[descriptor];
}

int close(int descriptor) {
    if (descriptor >= 0 && descriptor < DESCRIPTORS_MAX) kinds[descriptor] = UNKNOWN;
    return REAL(close)(descriptor);
}

static int sync_slowly(int (*sync_file)(int), int descriptor) {
    uint64_t delay = delay_ns();
    if (!delay) return sync_file(descriptor);
    uint64_t began = now_ns(CLOCK_MONOTONIC);
    uint64_t *owner = kind_of(descriptor) == JOURNAL ? &shared->journal_ns : NULL;
    if (owner) stretch_owner = owner;
    cut(owner);
    nanosleep(&(struct timespec){delay / 1000000000, delay % 1000000000}, NULL);
    int result = sync_file(descriptor);
    cut(owner);
    __atomic_fetch_add(&shared->syncing_ns, now_ns(CLOCK_MONOTONIC) - began, __ATOMIC_RELAXED);
    return result;
}

int fdatasync(int descriptor) { return sync_slowly(REAL(fdatasync), descriptor); }

int fsync(int descriptor) { return sync_slowly(REAL(fsync), descriptor); }

ssize_t recv(int socket, void *buffer, size_t bytes, int flags) {
    int lane = kind_of(socket) - FIRST_LANE;
    if (lane >= 0) cut(&shared->lanes[lane].receiver_ns);
    else end_owned_stretch();
    return REAL(recv)(socket, buffer, bytes, flags);
}

#define SENDING(socket, call) \
    ({ \
        int lane = kind_of(socket) - FIRST_LANE; \
        if (lane >= 0) cut(&shared->lanes[lane].sender_ns); \
        else end_owned_stretch(); \
        ssize_t sent = call; \
        end_owned_stretch(); \
        sent; \
    })

ssize_t send(int socket, const void *buffer, size_t bytes, int flags) {
    return SENDING(socket, REAL(send)(socket, buffer, bytes, flags));
}

ssize_t sendmsg(int socket, const struct msghdr *message, int flags) {
    return SENDING(socket, REAL(sendmsg)(socket, message, flags));
}

ssize_t writev(int socket, const struct iovec *slices, int count) { return SENDING(socket, REAL(writev)(socket, slices, count)); }

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout) {
    end_owned_stretch();
    return REAL(epoll_wait)(poller, events, count, timeout);
}

/* Rust's threads wait with this function. */
long syscall(long number, ...) {
    long words[6];
    va_list given;
    va_start(given, number);
    for (int index = 0; index < 6; index++) words[index] = va_arg(given, long);
    va_end(given);
    int operation = words[1] & FUTEX_CMD_MASK;
    int is_idle = number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET) && (int)words[2] != CONTENDED;
    if (is_idle) end_owned_stretch();
    long result = REAL(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
    if (is_idle) cut(NULL);
    return result;
}
