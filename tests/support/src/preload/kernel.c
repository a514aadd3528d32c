/* An LD_PRELOAD library that skews a node's wall clock, delays or fails its syncs, and records
 * synced file lengths. It shares the file $PI_KERNEL with kernel.rs. If that variable is unset,
 * it only adds CLOCK_AHEAD_S to the clock. preload.rs defines that number. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { CLOCK_AHEAD_NS, SYNC_TAKES_US, SYNC_FAILS, SLOW_FILES, SETTINGS };
enum { ALL_FILES, AUDIT_FILES, STORE_FILES };
static const int64_t fixed[SETTINGS] = {[CLOCK_AHEAD_NS] = CLOCK_AHEAD_S * INT64_C(1000000000)};
static const volatile int64_t *settings = fixed;

/* A table after the settings holds each file's length at its last sync, indexed by inode. A slot
 * packs the inode's low 32 bits and the length into one word, so a kill cannot tear it. */
enum { FILES = 8192 };
static volatile uint64_t *synced;

/* Looks up libc's implementation. */
#define REAL(name) \
    static __typeof__(&name) real; \
    if (!real) real = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("PI_KERNEL");
    if (!path) return;
    size_t size = sizeof fixed + FILES * sizeof *synced;
    int file = open(path, O_RDWR | O_CLOEXEC);
    if (file < 0 || ftruncate(file, size)) abort();
    void *mapped = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) abort();
    close(file);
    settings = mapped;
    synced = (uint64_t *)mapped + SETTINGS;
}

static struct timespec moved(struct timespec time, int64_t by_ns) {
    int64_t ns = (int64_t)time.tv_sec * 1000000000 + time.tv_nsec + by_ns;
    return (struct timespec){.tv_sec = ns / 1000000000, .tv_nsec = ns % 1000000000};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        *time = moved(*time, settings[CLOCK_AHEAD_NS]);
    return result;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
    (void)zone;
    struct timespec now;
    int result = clock_gettime(CLOCK_REALTIME, &now);
    *time = (struct timeval){.tv_sec = now.tv_sec, .tv_usec = now.tv_nsec / 1000};
    return result;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}

/* The caller computed the deadline from the skewed clock, but the kernel uses the real one. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    static __typeof__(&pthread_cond_timedwait) real;
    /* dlsym alone may return glibc's older, incompatible version. */
    if (!real) real = (__typeof__(real))dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    if (!real) real = (__typeof__(real))dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    struct timespec right = moved(*until, -settings[CLOCK_AHEAD_NS]);
    return real(condition, mutex, &right);
}

/* Whether the delay applies to a file. */
static int is_slow(int file) {
    if (settings[SLOW_FILES] == ALL_FILES) return 1;
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    int is_audit = readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/data/audit");
    return is_audit == (settings[SLOW_FILES] == AUDIT_FILES);
}

/* Applies the delay and returns whether the sync fails. The data's durability is then undefined. */
static int fails(int file) {
    /* In short steps, so that a hanging sync ends when the fault does. */
    for (int64_t waited = 0, left; (left = settings[SYNC_TAKES_US] - waited) > 0 && is_slow(file);) {
        int64_t us = left < 50000 ? left : 50000;
        nanosleep(&(struct timespec){.tv_nsec = us * 1000}, NULL);
        waited += us;
    }
    if (settings[SYNC_FAILS]) errno = EIO;
    return settings[SYNC_FAILS] != 0;
}

/* Syncs a file and records the length that it had before the sync. */
static int sync_with(int (*real)(int), int file) {
    if (fails(file)) return -1;
    struct stat before;
    int known = synced && fstat(file, &before) == 0 && S_ISREG(before.st_mode);
    int result = real(file);
    if (result == 0 && known) {
        uint64_t length = before.st_size < UINT32_MAX ? before.st_size : UINT32_MAX;
        synced[before.st_ino % FILES] = (uint64_t)before.st_ino << 32 | length;
    }
    return result;
}

int fsync(int file) {
    REAL(fsync);
    return sync_with(real, file);
}

int fdatasync(int file) {
    REAL(fdatasync);
    return sync_with(real, file);
}
