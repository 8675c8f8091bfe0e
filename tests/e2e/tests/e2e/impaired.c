/* For LD_PRELOAD. A process has the fault NAME while the file PLACE/NAME-PID exists. */
#include <netinet/in.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int has(const char *fault) {
    char path[512];
    snprintf(path, sizeof path, "%s/%s-%d", PLACE, fault, getpid());
    return !access(path, F_OK);
}

static int sync_late(long call, int file) {
    while (has("hang")) usleep(100000);
    if (has("slow")) sleep(2);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }
int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME) now->tv_sec += (has("ahead") - has("behind")) * 365L * 86400;
    if ((clock == CLOCK_REALTIME || clock == CLOCK_BOOTTIME) && has("slept")) now->tv_sec += 100L * 86400;
    return result;
}

/* While PLACE/port-PORT-PID exists, connections to PORT go to the port that is the size of that file. */
int connect(int socket, const struct sockaddr *address, socklen_t length) {
    if (address->sa_family != AF_INET) return syscall(SYS_connect, socket, address, length);
    struct sockaddr_in to = *(const struct sockaddr_in *)address;
    struct stat file;
    char path[512];
    snprintf(path, sizeof path, "%s/port-%d-%d", PLACE, ntohs(to.sin_port), getpid());
    if (!stat(path, &file)) to.sin_port = htons(file.st_size);
    return syscall(SYS_connect, socket, &to, sizeof to);
}
