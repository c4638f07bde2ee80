// Sets mimalloc's defaults for the binary. Its Rust bindings have no safe way to set a default.

#include <mimalloc.h>

// An arena keeps freed memory for a second, in which a series of large writes can exceed the memory budget. Larger objects are
// mapped directly, and unmapped when they are freed. A lower limit would also apply to the pages that hold small objects.
enum { ARENA_OBJECT_MAX_KIB = 4096 };

// mimalloc's own default of 4 would keep freed memory for four seconds.
enum { ARENA_PURGE_MULTIPLIER = 1 };

// MIMALLOC_ARENA_MAX_OBJECT_SIZE and MIMALLOC_ARENA_PURGE_MULT in the environment take precedence.
__attribute__((constructor)) static void set_defaults(void) {
    mi_option_set_default(mi_option_arena_max_object_size, ARENA_OBJECT_MAX_KIB);
    mi_option_set_default(mi_option_arena_purge_mult, ARENA_PURGE_MULTIPLIER);
}
