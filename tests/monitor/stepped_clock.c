/* For LD_PRELOAD: steps the wall clock of a process, together with the kernel's stamps in its packet log.
 * The clock is ahead by STEP_MS for each time that the file STEPS names. That file has CLOCK_MONOTONIC in ns, as int64.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <endian.h>
#include <fcntl.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_log.h>
#include <linux/netlink.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL

static int64_t read_real_ns(clockid_t clock) {
    struct timespec now;
    syscall(SYS_clock_gettime, clock, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

static int64_t apply_steps(int64_t wall_ns) {
    int64_t steps[64];
    static int64_t offset_ns;
    while (!offset_ns) { /* a measurement that was not interrupted */
        int64_t before = read_real_ns(CLOCK_MONOTONIC), wall = read_real_ns(CLOCK_REALTIME);
        if (read_real_ns(CLOCK_MONOTONIC) - before < 20000) offset_ns = wall - before;
    }
    int file = open(getenv("STEPS"), O_RDONLY);
    ssize_t count = read(file, steps, sizeof steps) / 8;
    close(file);
    int64_t result = wall_ns;
    for (ssize_t i = 0; i < count; i++)
        if (steps[i] <= wall_ns - offset_ns) result += atoll(getenv("STEP_MS")) * 1000000;
    return result;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (clock != CLOCK_REALTIME) return syscall(SYS_clock_gettime, clock, now);
    int64_t wall_ns = apply_steps(read_real_ns(clock));
    *now = (struct timespec){wall_ns / SECOND, wall_ns % SECOND};
    return 0;
}

static void restamp(struct nlmsghdr *message) {
    char *at = (char *)NLMSG_DATA(message) + sizeof(struct nfgenmsg), *end = (char *)message + message->nlmsg_len;
    for (; at < end; at += NLA_ALIGN(((struct nlattr *)at)->nla_len)) {
        if (((struct nlattr *)at)->nla_type != NFULA_TIMESTAMP) continue;
        struct nfulnl_msg_packet_timestamp *stamp = (void *)(at + NLA_HDRLEN);
        int64_t wall_ns = apply_steps(be64toh(stamp->sec) * SECOND + be64toh(stamp->usec) * 1000);
        stamp->sec = htobe64(wall_ns / SECOND);
        stamp->usec = htobe64(wall_ns % SECOND / 1000);
    }
}

ssize_t recv(int descriptor, void *buffer, size_t size, int flags) {
    struct sockaddr_nl from = {0};
    socklen_t from_size = sizeof from;
    ssize_t received = recvfrom(descriptor, buffer, size, flags, (struct sockaddr *)&from, &from_size);
    if (received <= 0 || from.nl_family != AF_NETLINK) return received;
    int left = received;
    for (struct nlmsghdr *message = buffer; NLMSG_OK(message, left); message = NLMSG_NEXT(message, left))
        if (message->nlmsg_type == (NFNL_SUBSYS_ULOG << 8 | NFULNL_MSG_PACKET)) restamp(message);
    return received;
}
