//go:build cgo && linux

// Definitions of the NVML functions that forward to the library once it is loaded. go-nvml leaves these
// symbols undefined, so the program would start only with lazy binding: not with LD_BIND_NOW, nor when
// linked with -z now, which many distributions default to.
//
// The symbols are hidden, so that no other library in the process resolves to them.
#include "forward.h"

#include "functions.h"

#include <dlfcn.h>
#include <stddef.h>

enum { FUNCTION_NOT_FOUND = 13 }; // nvmlReturn_t

// The functions called here take at most six integer or pointer arguments, all passed in registers, so one
// signature serves for all: a function with fewer ignores the rest.
typedef long (*function)(long, long, long, long, long, long);

#define NUMBER(name) number_##name,
enum { FUNCTIONS(NUMBER) count };
#define NAME(name) #name,
static const char *const names[] = {FUNCTIONS(NAME)};
static function functions[count];

#define FORWARD(name)                                                                                                  \
  __attribute__((visibility("hidden"))) long name(long a, long b, long c, long d, long e, long f) {                    \
    function call = functions[number_##name];                                                                          \
    return call != NULL ? call(a, b, c, d, e, f) : FUNCTION_NOT_FOUND;                                                 \
  }
FUNCTIONS(FORWARD)

const char *gofsdp_nvml_open(const char *file) {
  void *library = dlopen(file, RTLD_NOW | RTLD_LOCAL);
  if (library == NULL) return dlerror();
  // go-nvml cannot initialize without these two.
  if (dlsym(library, "nvmlErrorString") == NULL || dlsym(library, "nvmlInit_v2") == NULL) {
    dlclose(library);
    return "it is no NVML: it has no nvmlInit_v2";
  }
  for (int i = 0; i < count; i++) *(void **)&functions[i] = dlsym(library, names[i]);
  return NULL;
}
