/* Preloaded into a member: fdatasync blocks while the file named by HANG_WHILE exists, and is slow while that of DELAY_WHILE does.
 * No file can be created while that of FULL_WHILE exists. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    while (access(getenv("HANG_WHILE"), F_OK) == 0) {
        usleep(10000);
    }
    if (access(getenv("DELAY_WHILE"), F_OK) == 0) {
        usleep(300000);
    }
    return (int)syscall(SYS_fdatasync, fd);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    int mode = flags & O_CREAT ? va_arg(rest, int) : 0600;
    va_end(rest);
    const char *full = getenv("FULL_WHILE");
    if (flags & O_CREAT && full && access(full, F_OK) == 0) {
        errno = ENOSPC;
        return -1;
    }
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
