// Sets mimalloc's defaults for the binary. Its Rust bindings have no name for this option and no safe way to set it.

#include <mimalloc.h>

// An arena keeps freed memory for a second, in which a series of large writes can exceed the memory budget. Larger objects are
// mapped directly, and unmapped when they are freed. A lower limit would also apply to the pages that hold small objects.
enum { ARENA_OBJECT_MAX_KIB = 4096 };

// MIMALLOC_ARENA_MAX_OBJECT_SIZE in the environment takes precedence.
__attribute__((constructor)) static void set_defaults(void) {
    mi_option_set_default(mi_option_arena_max_object_size, ARENA_OBJECT_MAX_KIB);
}
