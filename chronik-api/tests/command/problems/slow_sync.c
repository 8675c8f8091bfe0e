/* For LD_PRELOAD. Each fdatasync takes 300 ms longer while the working directory has the file "slow". */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    if (access("slow", F_OK) == 0) usleep(300000);
    return (int)syscall(SYS_fdatasync, file);
}
