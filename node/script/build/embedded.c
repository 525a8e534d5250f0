/*
 * Compiles Lua as one unit, together with the code that the changes in `edits.rs` call.
 *
 * Lua calls its hook after a number of instructions, although one instruction or one call of a library can take
 * minutes. Here, all work whose amount depends on the data counts as steps, and the hook runs after a number of
 * steps. A step takes a few nanoseconds.
 */

#define luaall_c
#define LUA_CORE
#define LUA_USE_POSIX

#include <stdint.h>
#include <stdio.h> /* It declares `getline`, which Lua defines as a macro. */
#include <string.h>

#include "lua.h"
#include "ldo.h"
#include "lmem.h"
#include "lstate.h"

/* The number of bytes that are copied, hashed or compared in one step. */
#define STEP_BYTES 16
/* Strings up to this length keep Lua's hash function, so tables with such keys have the same order as in Redis. */
#define SHORT_BYTES_MAX 64
/* The most steps for colliding keys while one table grows. */
#define REHASH_STEPS_MAX (1 << 24)
/* The most steps for compiling one script. */
#define COMPILE_STEPS_MAX (1 << 26)
/* The collector ignores `__mode` if it has more bytes than this, or if its metatable has more slots. */
#define WEAK_SIZE_MAX 64
/* The most nested calls that a finalizer needs. Only `mlua` creates userdata, so scripts have no finalizers. */
#define FINALIZER_CALLS_MAX 8

/* The steps since the last call of the hook. Lookups in tables have no access to the Lua state, so each thread
 * has one counter. */
static __thread size_t steps __attribute__((tls_model("initial-exec")));

/* Calls the hook with an empty stack frame, because Lua's API rejects a frame of more than 8,000 values. The hook
 * may raise an error, run the collector and move the stack. */
static void call_hook(lua_State *L) {
  ptrdiff_t base = savestack(L, L->base);
  steps = 0;
  L->base = L->ci->base = L->top;
  luaD_callhook(L, LUA_HOOKCOUNT, -1);
  L->base = L->ci->base = restorestack(L, base);
}

/* Counts one step, and calls the hook if it is due. Rust code must not reach this function outside a protected
 * call, so only the interpreter and the libraries use it. */
static inline void count_step(lua_State *L) {
  if (++steps >= (size_t)L->basehookcount && (L->hookmask & LUA_MASKCOUNT)) call_hook(L);
}

/* Returns the hash of a string of at least eight bytes. It reads eight bytes at a time. */
static unsigned int hash_long_string(const char *text, size_t length) {
  const uint64_t odd = 0x9e3779b97f4a7c15u;
  uint64_t hash = length, word;
  steps += length / STEP_BYTES;
  for (size_t at = 0; at < length; at += 8) {
    memcpy(&word, text + (at + 8 <= length ? at : length - 8), 8);
    hash = (hash ^ word) * odd;
    hash ^= hash >> 32;
  }
  return (unsigned int)(hash * odd >> 32);
}

/* Compares two strings as Lua does in the locale "C", but without a library call for each NUL. */
static int compare_strings(const TString *left, const TString *right) {
  size_t left_length = left->tsv.len, right_length = right->tsv.len;
  size_t common = left_length < right_length ? left_length : right_length;
  int order = memcmp(getstr(left), getstr(right), common);
  steps += common / STEP_BYTES;
  return order != 0 ? order : (left_length > right_length) - (left_length < right_length);
}

/* Allocates the buffer for concatenating the registers from `first` to `last`, and then lets the hook see the size
 * of the heap. One concatenation can multiply that size, so the node must be charged before the buffer is filled. */
static void prepare_concatenation(lua_State *L, int first, int last) {
  size_t total = 0;
  int parts = 0;
  for (StkId operand = L->base + first; operand <= L->base + last; operand++) {
    if (ttisstring(operand) && tsvalue(operand)->len > 0) {
      total += tsvalue(operand)->len;
      parts++;
    }
  }
  if (parts > 1 && total > luaZ_sizebuffer(&G(L)->buff)) {
    luaZ_openspace(L, &G(L)->buff, total);
    count_step(L);
  }
}

/* Abandons the growth of a table that has taken too many steps. The table then lacks some of its keys, so this
 * raises the error of a failed allocation, after which the engine discards the Lua state. */
static void limit_rehash(lua_State *L, size_t taken, Node *old_nodes, int old_size) {
  if (taken > REHASH_STEPS_MAX) {
    luaM_freearray(L, old_nodes, old_size, Node);
    luaD_throw(L, LUA_ERRMEM);
  }
}

/* Returns whether a call of `__gc` can overflow neither the C stack nor the call frames. Depending on its earlier
 * sizes, the array of frames can overflow at half of `LUAI_MAXCALLS`. A postponed userdata stays in `tmudata`, which
 * each collection marks, until a later collection or `lua_close` finalizes it. */
static int may_finalize(lua_State *L) {
  return L->nCcalls < LUAI_MAXCCALLS - FINALIZER_CALLS_MAX &&
         L->ci - L->base_ci < LUAI_MAXCALLS / 2 - FINALIZER_CALLS_MAX;
}

static TValue *slot_for_new_key(lua_State *L, Table *table, const TValue *key);
static void push_shared_function(lua_State *L, lua_CFunction function);

/* The core. */
#include "lapi.c"
#include "lcode.c"
#include "ldebug.c"
#include "ldo.c"
#include "ldump.c"
#include "lfunc.c"
#include "lgc.c"
#include "llex.c"
#include "lmem.c"
#include "lobject.c"
#include "lopcodes.c"
#include "lparser.c"
#include "lstate.c"
#include "lstring.c"
#include "ltable.c"
#include "ltm.c"
#include "lundump.c"
#include "lvm.c"
#include "lzio.c"

/* The libraries. `mlua` refers to all of them, although the sandbox opens only four. */
#include "lauxlib.c"
#include "lbaselib.c"
#include "ldblib.c"
#include "linit.c"
#include "liolib.c"
#include "lmathlib.c"
#include "loadlib.c"
#include "loslib.c"
#include "lstrlib.c"
#include "ltablib.c"

/* Returns the slot for a key that `table` does not have. It omits the search for the key, which would make the growth
 * of a table quadratic in the number of colliding keys. */
static TValue *slot_for_new_key(lua_State *L, Table *table, const TValue *key) {
  int index = arrayindex(key);
  return 0 < index && index <= table->sizearray ? &table->array[index - 1] : newkey(L, table, key);
}

/* Pushes a C function without upvalues. The registry keeps its closure under the function's address. Under a memory
 * limit, `mlua` pushes two such functions for each string, table or field that it creates, and a new closure for each
 * would be most of the garbage of a script. */
static void push_shared_function(lua_State *L, lua_CFunction function) {
  /* Lua takes one step of collection for each check, so fewer checks would let more garbage build up. */
  luaC_checkGC(L);
  Table *shared = hvalue(registry(L));
  TValue address;
  setpvalue(&address, (void *)function);
  const TValue *known = luaH_get(shared, &address);
  if (ttisfunction(known) && clvalue(known)->c.env == getcurrenv(L)) {
    setobj2s(L, L->top, known);
    api_incr_top(L);
    return;
  }
  Closure *closure = luaF_newCclosure(L, 0, getcurrenv(L));
  closure->c.f = function;
  setclvalue(L, L->top, closure);
  api_incr_top(L);
  setobj2t(L, luaH_set(L, shared, &address), L->top - 1);
  luaC_barriert(L, shared, L->top - 1);
}
