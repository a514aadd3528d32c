/* An LD_PRELOAD library that makes the monotonic clock run SLOWDOWN times slower, in the programs
 * that PROGRAMS names. preload.rs defines both. A timer that wakes early reads the clock, and
 * waits again. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <string.h>
#include <time.h>

static const char *const programs[] = {PROGRAMS};

/* The time at which this process started, or 0 if it keeps the usual clock. */
static int64_t started_ns;

static int64_t nanoseconds(const struct timespec *time) {
    return (int64_t)time->tv_sec * 1000000000 + time->tv_nsec;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static __typeof__(&clock_gettime) real;
    if (!real) real = (__typeof__(real))dlsym(RTLD_NEXT, "clock_gettime");

    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_MONOTONIC && started_ns) {
        int64_t ns = started_ns + (nanoseconds(time) - started_ns) / SLOWDOWN;
        *time = (struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000};
    }
    return result;
}

__attribute__((constructor)) static void begin(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    for (size_t index = 0; index < sizeof programs / sizeof *programs; index++)
        if (strcmp(program_invocation_short_name, programs[index]) == 0) started_ns = nanoseconds(&now);
}
