/* An LD_PRELOAD library that adds SHIFT seconds to the wall clock. fixture.rs defines that number and
 * explains the purpose. */

#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += SHIFT;
    return result;
}
