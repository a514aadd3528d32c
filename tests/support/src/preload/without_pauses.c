/* An LD_PRELOAD library that stops the monotonic clock while the process does not run, in the
 * program that PROGRAM names. preload.rs defines that name. A thread advances the clock in short
 * steps, so a pause of any length counts as at most 10 ms. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define STEP_US 1000
#define STEP_MAX_NS 10000000

/* The time that the program sees, or 0 if it keeps the usual clock. */
static _Atomic int64_t shown_ns;

static int real_time(clockid_t clock, struct timespec *time) {
    static __typeof__(&clock_gettime) real;
    if (!real) real = (__typeof__(real))dlsym(RTLD_NEXT, "clock_gettime");
    return real(clock, time);
}

static int64_t real_ns(void) {
    struct timespec now;
    real_time(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int64_t ns = shown_ns;
    if (clock != CLOCK_MONOTONIC || !ns) return real_time(clock, time);

    *time = (struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000};
    return 0;
}

static void *advance(void *unused) {
    for (int64_t last_ns = shown_ns;;) {
        usleep(STEP_US);
        int64_t step_ns = real_ns() - last_ns;
        last_ns += step_ns;
        shown_ns += step_ns < STEP_MAX_NS ? step_ns : STEP_MAX_NS;
    }
    return unused;
}

__attribute__((constructor)) static void begin(void) {
    if (strcmp(program_invocation_short_name, PROGRAM) != 0) return;
    shown_ns = real_ns();

    /* The thread inherits this mask, so signals still reach only the program's own threads. */
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_t thread;
    if (pthread_create(&thread, NULL, advance, NULL) != 0) abort();
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}
