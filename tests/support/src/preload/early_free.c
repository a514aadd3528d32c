// Calls free(NULL) before the program has allocated anything, as libstdc++ does with glibc 2.44.

#include <stdlib.h>

// Volatile, or the compiler would remove the call.
static void *volatile null;

__attribute__((constructor)) static void free_null(void) {
    free(null);
}
