-- Builds the environment of scripts. Takes the functions of `library/`, and returns the table that scripts see
-- as their globals, the function that runs a script, and the values that `functions.lua` needs.
--
-- A script reaches only the values that this file puts into `globals`. The wrappers call the original functions
-- through locals of the same name, because Lua uses that name in the messages about bad arguments.

local native = ...
local caught, uncaught, search, replace = native.caught, native.uncaught, native.search, native.replace
local error, next, pairs, pcall, rawget, rawset = error, next, pairs, pcall, rawget, rawset
local select, setmetatable, tonumber, type, unpack, xpcall = select, setmetatable, tonumber, type, unpack, xpcall
local concat, insert, remove, sort = table.concat, table.insert, table.remove, table.sort
local modf, sub = math.modf, string.sub

local globals = {}
for _, name in ipairs {
  "_VERSION", "assert", "error", "getmetatable", "ipairs", "rawequal", "select", "tonumber", "tostring", "type",
} do
  globals[name] = _G[name]
end

local function is_text(value)
  local kind = type(value)
  return kind == "string" or kind == "number"
end

local function bad_argument(index, name, expected, value)
  error("bad argument #" .. index .. " to '" .. name .. "' (" .. expected .. " expected, got " .. type(value) .. ")")
end

-- Converts an argument to an integer. One that does not fit a C `int` with room to spare is rejected, because
-- the C functions would wrap it around or overflow.
local function integer(value, index, name, message)
  local number = tonumber(value) or bad_argument(index, name, "number", value)
  if not (number > -2147483647 and number < 2147483647) then
    error(message or "bad argument #" .. index .. " to '" .. name .. "' (number out of range)")
  end
  return (modf(number))
end

---- Read-only tables. A script sees an empty proxy, and `contents` maps it to the real table.

local READ_ONLY = "Attempt to modify a readonly table"
local contents = {}

local function reject_write()
  error(READ_ONLY, 2)
end

local function read_only(real, visible_metatable)
  local metatable = { __index = real, __newindex = reject_write, __metatable = visible_metatable or false }
  local proxy = setmetatable({}, metatable)
  contents[proxy] = real
  return proxy
end

function globals.rawset(t, ...)
  if contents[t] then error(READ_ONLY, 0) end
  return rawset(t, ...)
end

function globals.setmetatable(t, ...)
  if contents[t] then error(READ_ONLY, 0) end
  return setmetatable(t, ...)
end

function globals.rawget(t, ...)
  return rawget(contents[t] or t, ...)
end

function globals.next(t, key)
  return next(contents[t] or t, key)
end

function globals.pairs(t)
  if contents[t] then return globals.next, t, nil end
  return pairs(t)
end

---- Protected calls. `caught` raises an error again if the run was stopped.

local function finish_pcall(is_ok, ...)
  if is_ok then return true, ... end
  local problem = caught((...))
  if type(problem) == "table" and is_text(problem.err) then problem = problem.err end
  return false, problem
end

function globals.pcall(...)
  return finish_pcall(pcall(...))
end

local function finish_xpcall(is_ok, ...)
  if is_ok then return true, ... end
  return false, caught((...))
end

function globals.xpcall(body, handler)
  return finish_xpcall(xpcall(body, function(problem)
    -- The script's handler must not run after a stop, because Lua disables the hook while the hook's error
    -- is handled.
    local is_catchable, visible = pcall(caught, problem)
    if is_catchable then return handler(visible) end
    return visible
  end))
end

---- Tables.

local TOO_MANY = "too many results to unpack"

function globals.unpack(t, first, last)
  if first == nil and last == nil or type(t) ~= "table" then return unpack(t) end
  first = first == nil and 1 or integer(first, 2, "unpack", TOO_MANY)
  last = last == nil and #t or integer(last, 3, "unpack", TOO_MANY)
  if last - first >= 8000 then error(TOO_MANY) end
  return unpack(t, first, last)
end

local tables = { concat = concat, getn = table.getn, maxn = table.maxn }

function tables.insert(t, ...)
  if contents[t] then error(READ_ONLY, 0) end
  if select("#", ...) ~= 2 or type(t) ~= "table" then return insert(t, ...) end
  local position, value = ...
  return insert(t, integer(position, 2, "insert"), value)
end

function tables.remove(t, position)
  if position == nil or type(t) ~= "table" then return remove(t) end
  return remove(t, integer(position, 2, "remove"))
end

-- The comparison is a Lua function, so that its errors name the line of the script.
local function is_less(left, right)
  return left < right
end

function tables.sort(t, order)
  return sort(t, order == nil and is_less or order)
end

function tables.foreach(t, visit)
  for key, value in globals.pairs(t) do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function tables.foreachi(t, visit)
  for index = 1, tables.getn(t) do
    local result = visit(index, rawget(t, index))
    if result ~= nil then return result end
  end
end

---- Strings. `search` returns the offsets before and after a match, and then its captures.

local strings = native.string
for _, name in ipairs { "byte", "char", "format", "len", "lower", "reverse", "sub", "upper" } do
  strings[name] = string[name]
end

local function text(value, index, name)
  if type(value) == "string" then return value end
  return is_text(value) and value .. "" or bad_argument(index, name, "string", value)
end

function strings.gmatch(subject, pattern)
  subject, pattern = text(subject, 1, "gmatch"), text(pattern, 2, "gmatch")
  local offset = 0
  local function advance(start, stop, ...)
    if not start then return end
    offset = stop > start and stop or stop + 1
    return ...
  end
  return function() return advance(search(subject, pattern, offset, false)) end
end
strings.gfind = strings.gmatch

local function look_up(replacement, start, stop, ...)
  if not start then return end
  if type(replacement) == "table" then return start, stop, replacement[...] end
  return start, stop, replacement(...)
end

-- Replacement functions and tables are handled here, so that Rust never calls back into a script.
function strings.gsub(subject, pattern, replacement, limit)
  local kind = type(replacement)
  if kind ~= "function" and kind ~= "table" then return replace(subject, pattern, replacement, limit) end
  subject, pattern = text(subject, 1, "gsub"), text(pattern, 2, "gsub")
  limit = limit == nil and #subject + 1 or integer(limit, 4, "gsub")
  if limit > 1 and sub(pattern, 1, 1) == "^" then limit = 1 end
  local parts, count, copied, offset = {}, 0, 0, 0
  while count < limit do
    local start, stop, value = look_up(replacement, search(subject, pattern, offset, true))
    if not start then break end
    count = count + 1
    if value then
      if not is_text(value) then error("invalid replacement value (a " .. type(value) .. ")") end
      parts[#parts + 1] = sub(subject, copied + 1, start)
      parts[#parts + 1] = value
      copied = stop
    end
    offset = stop > start and stop or stop + 1
  end
  parts[#parts + 1] = sub(subject, copied + 1)
  return concat(parts), count
end

---- The table `redis`.

-- The kinds of request, as in `bridge.rs`.
local CALL, MAY_CALL, LOG = 1, 2, 3
-- More arguments than this are passed to the host in a table.
local DIRECT_ARGUMENTS_MAX = 200
local host

local function request(kind, ...)
  local count = select("#", ...)
  if count <= DIRECT_ARGUMENTS_MAX then return host(kind, count, ...) end
  return host(kind, count, { ... })
end

local function fail(message)
  error({ err = "ERR " .. message })
end

local redis = native.redis
local sha1hex, set_resp3 = native.sha1hex, native.set_resp3

function redis.call(...)
  local reply, is_error = request(CALL, ...)
  if is_error then error(reply) end
  return reply
end

function redis.pcall(...)
  return (request(CALL, ...))
end

function redis.acl_check_cmd(...)
  local reply, is_error = request(MAY_CALL, ...)
  if is_error then error(reply) end
  return reply
end

function redis.log(level, ...)
  local count, words, message = select("#", ...), { ... }, {}
  if count == 0 then fail("redis.log() requires two arguments or more.") end
  level = tonumber(level) or fail("First argument must be a number (log level).")
  for index = 1, count do
    if is_text(words[index]) then message[#message + 1] = words[index] end
  end
  local reply, is_error = request(LOG, modf(level), concat(message, " "))
  if is_error then error(reply) end
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then fail("wrong number of arguments") end
  return sha1hex(is_text(...) and ... or "")
end

function redis.setresp(...)
  if select("#", ...) ~= 1 then fail("redis.setresp() requires one argument.") end
  local version = modf(tonumber((...)) or 0)
  if version ~= 2 and version ~= 3 then fail("RESP version must be 2 or 3.") end
  set_resp3(version)
end

-- Every write is replicated, so the flags are only checked.
function redis.set_repl(...)
  if select("#", ...) ~= 1 then fail("redis.set_repl() requires two arguments.") end
  local flags = tonumber((...)) or 0
  if not (flags > -1 and flags < 4) then
    fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.replicate_commands() return true end
function redis.breakpoint() return false end
function redis.debug() end

redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.4.0", 0x00070400

---- The environment.

math.random, math.randomseed = native.math.random, native.math.randomseed
for name, library in pairs {
  bit = native.bit, cjson = native.cjson, cmsgpack = native.cmsgpack, math = math, os = { clock = native.clock },
  redis = redis, string = strings, struct = native.struct, table = tables,
} do
  globals[name] = read_only(library)
end

local string_metatable = getmetatable("")
string_metatable.__index = strings
string_metatable.__metatable = read_only({ __index = globals.string })

local function reject_read(_, name)
  if not is_text(name) then error("Second argument to luaProtectedTableError must be a string or number", 2) end
  error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
end

local environment = read_only(globals, read_only({ __index = reject_read }))
globals._G, globals.KEYS, globals.ARGV = environment, false, false
setmetatable(globals, { __index = reject_read })

local error_line

local function handle_error(problem)
  local is_catchable, message, line = pcall(uncaught, problem)
  error_line = is_catchable and line or nil
  return message
end

-- Returns whether the script succeeded, its result or the text of its error, and the line of the error.
local function run(script, keys, arguments, current_host)
  globals.KEYS, globals.ARGV, host, error_line = keys, arguments, current_host, nil
  local is_ok, result = xpcall(script, handle_error)
  globals.KEYS, globals.ARGV, host = false, false, nil
  return is_ok, result, error_line
end

return environment, run, {
  contents = contents, fail = fail, globals = globals, is_text = is_text, read_only = read_only, redis = redis,
  reject_read = reject_read, reject_write = reject_write, run = run,
}
