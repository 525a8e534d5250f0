-- Builds the environment of libraries of functions. Takes the last result of `sandbox.lua`, and returns the table that
-- libraries see as their globals and the function that runs one.
--
-- As in Redis, the globals change: while a library registers its functions, it sees only a small table `redis`. Its
-- functions later see the globals of a script, without KEYS and ARGV.

local sandbox = ...
local fail, is_text, read_only, run = sandbox.fail, sandbox.is_text, sandbox.read_only, sandbox.run
local find, lower = string.find, string.lower
local ipairs, next, select, type = ipairs, next, select, type

-- The flags in the order in which FUNCTION LIST shows them.
local FLAGS = { "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys" }

local function copy_without(source, omitted)
  local copy = {}
  for name, value in pairs(source) do
    if not omitted[name] then copy[name] = value end
  end
  return copy
end

local function strict(real)
  return setmetatable(real, { __index = sandbox.reject_read })
end

---- Registration.

-- The functions of the library that is being loaded, by their names in lower case. It is nil at other times.
local registered

-- Returns the set of the flags in `list`.
local function parse_flags(list)
  if type(list) ~= "table" then
    fail("flags argument to redis.register_function must be a table representing function flags")
  end
  local flags = {}
  for _, given in ipairs(list) do
    local name = is_text(given) and lower(given)
    for _, flag in ipairs(FLAGS) do
      if name == flag then flags[flag] = true end
    end
    if not flags[name] then fail("unknown flag given") end
  end
  return flags
end

local function parse_named(arguments)
  if type(arguments) ~= "table" then
    fail("calling redis.register_function with a single argument is only applicable to Lua table " ..
      "(representing named arguments).")
  end
  local entry = { flags = {} }
  for key, value in next, arguments do
    if not is_text(key) then fail("named argument key given to redis.register_function is not a string") end
    local option = lower(key)
    if option == "function_name" or option == "description" then
      if not is_text(value) then fail(option .. " argument given to redis.register_function must be a string") end
      entry[option] = value .. ""
    elseif option == "callback" then
      if type(value) ~= "function" then fail("callback argument given to redis.register_function must be a function") end
      entry.callback = value
    elseif option == "flags" then
      entry.flags = parse_flags(value)
    else
      fail("unknown argument given to redis.register_function")
    end
  end
  if not entry.function_name then fail("redis.register_function must get a function name argument") end
  if not entry.callback then fail("redis.register_function must get a callback argument") end
  return entry
end

local function parse_positional(name, callback)
  if not is_text(name) then fail("first argument to redis.register_function must be a string") end
  if type(callback) ~= "function" then fail("second argument to redis.register_function must be a function") end
  return { function_name = name .. "", callback = callback, flags = {} }
end

local function register_function(...)
  if not registered then fail("redis.register_function can only be called on FUNCTION LOAD command") end
  local count = select("#", ...)
  if count < 1 or count > 2 then fail("wrong number of arguments to redis.register_function") end
  local entry = count == 1 and parse_named(...) or parse_positional(...)
  local name = entry.function_name
  if name == "" or find(name, "[^%w_]") then
    fail("Library names can only contain letters, numbers, or underscores(_) and must be at least one character long")
  end
  -- FCALL ignores the case of a name, so it could not reach both functions.
  if registered[lower(name)] then fail("Function already exists in the library") end
  registered[lower(name)] = entry
end

---- The environment.

local loading_redis = { register_function = register_function }
for _, name in ipairs {
  "log", "LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM",
} do
  loading_redis[name] = sandbox.redis[name]
end
local loading_globals = strict { redis = read_only(strict(loading_redis)) }

local metatable = { __newindex = sandbox.reject_write, __metatable = getmetatable(sandbox.globals._G) }
local environment = setmetatable({}, metatable)

local calling_globals = strict(copy_without(sandbox.globals, { KEYS = true, ARGV = true }))
calling_globals._G = environment
calling_globals.redis =
  read_only(copy_without(sandbox.redis, { breakpoint = true, debug = true, replicate_commands = true }))
sandbox.contents[environment] = calling_globals

---- Runs.

-- The functions of each compiled library that has been loaded. An entry ends when the engine evicts its library.
local libraries = setmetatable({}, { __mode = "k" })

-- The compiled library of the current run, and the name of the function to call.
local current_library, current_name

-- Loads the current library, and returns its functions.
local function load_library()
  local functions = {}
  registered, metatable.__index = functions, loading_globals
  current_library()
  registered, metatable.__index = nil, calling_globals
  local by_name = {}
  for _, entry in next, functions do
    by_name[entry.function_name] = entry
  end
  libraries[current_library] = by_name
  return by_name
end

-- Returns an array with the name, the description and the flags of each function, as `functions.rs` expects it.
local function describe()
  local descriptions = {}
  for name, entry in next, libraries[current_library] or load_library() do
    local flags = {}
    for _, flag in ipairs(FLAGS) do
      if entry.flags[flag] then flags[#flags + 1] = flag end
    end
    descriptions[#descriptions + 1] = { name, entry.description or false, flags }
  end
  return descriptions
end

local script_globals = sandbox.globals

local function call()
  local entry = (libraries[current_library] or load_library())[current_name]
  if not entry then fail("Function not found") end
  return entry.callback(script_globals.KEYS, script_globals.ARGV)
end

-- Runs the function `name` of `library` as `sandbox.lua` runs a script. Without a name, it describes the library.
local function run_library(library, keys, arguments, host, name)
  -- An error may have ended the previous run in the middle of a load.
  registered, metatable.__index = nil, calling_globals
  current_library, current_name = library, name
  return run(name and call or describe, keys, arguments, host)
end

return environment, run_library
