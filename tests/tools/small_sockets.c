/* Imitates net.core.rmem_max and wmem_max of Debian and Ubuntu 24.04, without changing the host's. See ordinary_user.sh. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef LIMIT_BYTES
#define LIMIT_BYTES 212992
#endif
static const int LIMIT = LIMIT_BYTES;

/* raftmon learns the limit by getsockopt. Go's programs, which do not load this, leave their buffers alone. */
int setsockopt(int fd, int level, int name, const void *value, socklen_t size) {
    if (level == SOL_SOCKET && (name == SO_RCVBUFFORCE || name == SO_SNDBUFFORCE)) {
        errno = EPERM;
        return -1;
    }
    if (level == SOL_SOCKET && (name == SO_RCVBUF || name == SO_SNDBUF) && size == sizeof LIMIT) {
        if (*(const int *)value > LIMIT) value = &LIMIT;
    }
    return syscall(SYS_setsockopt, fd, level, name, value, size);
}

/* Changes the number of root's user namespace. raftmon then takes root for an ordinary user, whom the kernel lets
 * rewrite addresses with nftables, as kernels do that lack the commit 968cc2c96390. */
ssize_t readlink(const char *path, char *target, size_t size) {
    static const char FIRST[] = "user:[4026531837]";
    ssize_t length = syscall(SYS_readlinkat, AT_FDCWD, path, target, size);
    if (geteuid() == 0 && length == strlen(FIRST) && !memcmp(target, FIRST, length)) target[length - 2] = '0';
    return length;
}
