//! The changes to the sources of Lua. `embedded.c` defines the names that they use.

/// A replacement of every occurrence of a text in one file.
pub(crate) struct Edit {
    pub(crate) file: &'static str,
    pub(crate) old: &'static str,
    /// The replacement, in which `@` stands for the old text.
    pub(crate) new: &'static str,
}

const fn edit(file: &'static str, old: &'static str, new: &'static str) -> Edit {
    Edit { file, old, new }
}

#[rustfmt::skip]
pub(crate) const EDITS: &[Edit] = &[
    // Hash all bytes of a string. Lua skips most bytes of a long one, so records of equal length collide.
    edit("lstring.c", "cast(unsigned int, l);", "l > SHORT_BYTES_MAX ? hash_long_string(str, l) : @"),
    edit("lstring.c", "(l>>5)+1;", "l > SHORT_BYTES_MAX ? l + 1 : 1;"),
    edit("lstring.c", "if (ts->tsv.len == l &&", "steps++; if (ts->tsv.hash != h) continue; steps += l / STEP_BYTES; @"),

    // Allocate one closure for each C function without upvalues, instead of one each time that it is pushed.
    edit("lapi.c", "lua_CFunction fn, int n) {", "@ if (n == 0) { push_shared_function(L, fn); return; }"),

    // Make a tail call between a script and `sandbox.lua`, whose globals differ, an ordinary call. `redis.call` is a Lua
    // function, so `return redis.call(...)` would otherwise discard the frame whose line an error must name.
    edit("lvm.c", "/* tail call: put new frame in place of previous one */",
        "if (ci_func(L->ci)->l.env != cl->env) { nexeccalls++; goto reentry; } @"),

    // Keep the collector from raising an error, because `mlua` runs it outside protected calls.
    edit("lgc.c", "if (g->tmudata) {", "if (g->tmudata && may_finalize(L)) {"),

    // Call the hook after a number of steps instead of a number of instructions.
    edit("lvm.c", "--L->hookcount == 0", "++steps >= (size_t)L->basehookcount"),
    edit("lvm.c", " && L->hookcount == 0", ""),
    edit("lvm.c", "luaD_callhook(L, LUA_HOOKCOUNT, -1);", "call_hook(L);"),
    // The hook can run the collector, which must not shrink the stack below the end of the running function's frame.
    edit("ldo.c", "L->ci->top = L->top + LUA_MINSTACK;", "if (L->ci->top < L->top + LUA_MINSTACK) @"),

    // Count the work whose amount depends on the data.
    edit("lmem.c", "g->totalbytes = (", "steps += nsize / STEP_BYTES; @"),
    edit("lvm.c", "if (ttisstring(obj) && luaO_str2d(", "if (ttisstring(obj)) steps += tsvalue(obj)->len; @"),
    edit("lbaselib.c", "n = strtoul(", "steps += lua_objlen(L, 1); @"),
    edit("lvm.c", "return l_strcmp(", "return compare_strings("),
    edit("lvm.c", "for (j = 0; j < b; j++)", "steps += b; @"),
    edit("ldo.c", "for (i = wanted;", "steps += L->top - firstResult; @"),
    edit("ltable.c", "else n = gnext(n)", "@, steps++"),
    edit("ltable.c", "othern = gnext(othern)", "@, steps++"),
    edit("ltable.c", "for (i++; i < t->sizearray; i++", "@, steps++"),
    edit("ltable.c", "for (i -= t->sizearray; i < sizenode(t); i++", "@, steps++"),
    edit("ltable.c", "luaH_getnum(t, i))) i++", "@, steps++"),
    edit("ltable.c", "nasize = numusearray(", "steps += t->sizearray + sizenode(t); @"),

    // Let the hook interrupt the loops of the libraries, and the concatenation of many operands.
    edit("lauxlib.c", "lua_Number d = lua_tonumber(L, narg);", "@ count_step(L);"),
    edit("lauxlib.c", "lua_Integer d = lua_tointeger(L, narg);", "@ count_step(L);"),
    edit("lauxlib.c", "luaL_prepbuffer (luaL_Buffer *B) {", "@ count_step(B->L);"),
    edit("lauxlib.c", "luaL_addvalue (luaL_Buffer *B) {", "@ count_step(B->L);"),
    edit("lstrlib.c", "if (++arg > top)", "count_step(L); @"),
    edit("ltablib.c", "lua_rawgeti(", "count_step(L), @"),
    edit("ltablib.c", "lua_next(", "count_step(L), @"),
    edit("lvm.c", "luaG_concaterror(L, top-2, top-1);", "@ count_step(L);"),
    edit("lvm.c", "luaV_concat(L, c-b+1, c);", "prepare_concatenation(L, b, c); @"),

    // Bound the work that the hook cannot interrupt: the growth of a table, the collector and the compiler.
    edit("ltable.c", "luaH_set(L, t, key2tval(old))", "slot_for_new_key(L, t, key2tval(old))"),
    edit("ltable.c", "for (i = twoto(oldhsize) - 1; i >= 0; i--) {",
        "size_t start = steps; @ limit_rehash(L, steps - start, nold, twoto(oldhsize));"),
    edit("lgc.c", "gfasttm(g, h->metatable, TM_MODE)",
        "h->metatable && sizenode(h->metatable) > WEAK_SIZE_MAX ? NULL : @"),
    edit("lgc.c", "mode && ttisstring(mode)", "@ && tsvalue(mode)->len <= WEAK_SIZE_MAX"),
    edit("llex.c", "ls->decpoint = '.';", "steps = 0; @"),
    edit("llex.c", "ls->lastline = ls->linenumber;",
        "if (steps > COMPILE_STEPS_MAX) luaX_lexerror(ls, \"the script is too complex to compile\", 0); @"),
    // A search for a variable compares about four names in the time of one step.
    edit("lparser.c", "for (i=fs->nactvar-1;", "steps += 1 + fs->nactvar / 4; @"),
    edit("lparser.c", "int oldsize = f->sizeupvalues;", "@ steps += f->nups / 4;"),
];
