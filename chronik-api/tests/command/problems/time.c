/* For LD_PRELOAD. All clocks are ahead by the seconds in the file SKIPPED_SECONDS: 8 bytes, which a test raises. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t *skipped;
static int (*real_clock)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void start(void) {
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    int file = open(getenv("SKIPPED_SECONDS"), O_RDONLY);
    skipped = mmap(NULL, sizeof *skipped, PROT_READ, MAP_SHARED, file, 0);
    if (skipped == MAP_FAILED) abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!skipped) start();
    int result = real_clock(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME) now->tv_sec += *skipped;
    return result;
}

/* Threads of Rust wait until an absolute time, which the kernel compares with its own clock. */
long syscall(long number, ...) {
    if (!skipped) start();
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) arguments[at] = va_arg(list, long);
    va_end(list);
    struct timespec until;
    if (number == SYS_futex && ((int)arguments[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && arguments[3]) {
        until = *(struct timespec *)arguments[3];
        until.tv_sec = until.tv_sec > *skipped ? until.tv_sec - *skipped : 0;
        arguments[3] = (long)&until;
    }
    return real_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}
