// A library for LD_PRELOAD. Syncs hang, are slow or fail while the directory $DISK_FAULTS has a file "hung", "slow" or "failed".

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int has_fault(const char *name) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("DISK_FAULTS"), name);
    return access(path, F_OK) == 0;
}

int fsync(int descriptor) {
    while (has_fault("hung")) usleep(50000);
    if (has_fault("slow")) usleep(500000);

    if (has_fault("failed")) {
        errno = EIO;
        return -1;
    }
    return (int)syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) { return fsync(descriptor); }
