/* Loaded with LD_PRELOAD by `chronik plugin check`: makes the syncs of a process slow, or lets them fail. The rule writes what it
 * wants to the file `syncs` in the directory for temporary files. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

typedef struct wanted {
    uint64_t begun;    /* number of syncs so far */
    uint64_t delay_us; /* of every sync */
    uint64_t failures; /* so many syncs fail */
} wanted;

static wanted *look(void) {
    static wanted *known;
    wanted *now = __atomic_load_n(&known, __ATOMIC_ACQUIRE);
    if (now) return now;
    const char *directory = getenv("TMPDIR");
    char path[4096];
    snprintf(path, sizeof path, "%s/syncs", directory ? directory : "/tmp");
    int fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0) return NULL;
    now = mmap(NULL, sizeof *now, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
    if (now == MAP_FAILED) return NULL;
    __atomic_store_n(&known, now, __ATOMIC_RELEASE);
    return now;
}

static int sync_slowly(const char *name, int fd) {
    int (*real)(int);
    *(void **)&real = dlsym(RTLD_NEXT, name);
    wanted *now = look();
    if (now) {
        uint64_t left = __atomic_load_n(&now->failures, __ATOMIC_SEQ_CST);
        while (left && !__atomic_compare_exchange_n(&now->failures, &left, left - 1, 0, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST)) {}
        __atomic_add_fetch(&now->begun, 1, __ATOMIC_SEQ_CST);
        uint64_t delay_us = __atomic_load_n(&now->delay_us, __ATOMIC_SEQ_CST);
        if (delay_us) usleep((useconds_t)delay_us);
        if (left) {
            errno = EIO;
            return -1;
        }
    }
    return real(fd);
}

int fsync(int fd) { return sync_slowly("fsync", fd); }
int fdatasync(int fd) { return sync_slowly("fdatasync", fd); }
