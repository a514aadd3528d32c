/* An LD_PRELOAD library that maps the IPv4 ports from FROM on to those from TO on, in bind and
 * connect. preload.rs defines both numbers. */

#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

/* pi-dev uses 10 ports for gateways, and 16 for each of a fixture's two regions. */
enum { PORTS = 42 };

static int call_mapped(long call, int socket, const struct sockaddr *address, socklen_t length) {
    if (length < sizeof(struct sockaddr_in) || address->sa_family != AF_INET)
        return syscall(call, socket, address, length);

    struct sockaddr_in mapped = *(const struct sockaddr_in *)address;
    int offset = ntohs(mapped.sin_port) - FROM;
    if (offset >= 0 && offset < PORTS) mapped.sin_port = htons(TO + offset);
    return syscall(call, socket, &mapped, sizeof mapped);
}

int bind(int socket, const struct sockaddr *address, socklen_t length) {
    return call_mapped(SYS_bind, socket, address, length);
}

int connect(int socket, const struct sockaddr *address, socklen_t length) {
    return call_mapped(SYS_connect, socket, address, length);
}
