-- One script a line. A node answers each as redis-server does. They run with the keys a and b and the argument x.
return {1, 2.9, -2.9, 'x', true, false, {KEYS, ARGV}, nil, 5}
return {{ok = 'a\r\nb'}, {err = 'MINE text'}, {double = 1.5}, {map = {a = 1}}, {set = {b = 1}}, {big_number = '12'}}
return {{verbatim_string = {format = 'txt', string = 'hi'}}, cjson.null, function() end, {ok = 1}}
return {redis.error_reply('word'), redis.error_reply('-MY text'), redis.status_reply('fine'), redis.error_reply(1)}
return {redis.call('set', 'a', 2^53), redis.call('get', 'a'), redis.call('get', 'b'), redis.call('echo', -1.5)}
redis.call('hset', 'h', 'f', 1) redis.setresp(3) return {redis.call('hgetall', 'h').map.f, true, false, redis.call('get', 'b')}
redis.call('zadd', 'z', 1.5, 'm') redis.setresp(3) return redis.call('zrange', 'z', 0, -1, 'withscores')
return {redis.pcall('incr', 'h'), redis.pcall('none'), redis.pcall('get'), redis.pcall(), redis.pcall('get', {}), redis.pcall('multi')}
return {redis.sha1hex('x'), redis.REPL_ALL, redis.LOG_WARNING, redis.breakpoint()}
redis.call('incr', 'h')
error('text')
error({err = 'MINE text'})
error()
return nothing
something = 1
return 1 +
return ('x'):rep()
table.insert(1, 2)
return pairs()
return {pcall(function(...) return ... end, 1, 2)}
return {select(2, pcall(redis.call, 'incr', 'h')), select(2, pcall(error, 'text')), type(select(2, pcall(error, {})))}
return {xpcall(function() redis.call('incr', 'h') end, function(e) return e.err end)}
return {xpcall(function() return 1, 2 end, error)}
return {loadstring('return ARGV[1]')(), select(2, loadstring('+', '=name'))}
local parts = {'1', 'return '} return load(function() return table.remove(parts) end)()
return coroutine.wrap(function() coroutine.yield(redis.call('ping')) end)()
local names = {} for name in pairs(bit) do table.insert(names, name) end table.sort(names) return names
return {type(rawget(_G, 'redis')), type(rawget(_G, 'none')), type(next(math)), type(redis.none), _VERSION, unpack({1, 2, 3}, 2)}
math.randomseed(42) return {tostring(math.random()), math.random(1000), math.random(-5, 5)}
return math.random(0)
return {bit.tobit(2^32 + 5), bit.bnot(0), bit.band(7, 14, '12'), bit.bxor(1, 3), bit.lshift(1, 31), bit.lshift(1, 33), bit.tobit(2.5)}
return {bit.rshift(-1, 4), bit.arshift(-256, 4), bit.rol(2^31, 1), bit.ror(1, 1), bit.bswap(0x12345678), bit.tohex(255, -4), bit.tohex(-1)}
return bit.band({})
return cjson.encode({0, -0.5, 1e14, 99999999999999, 123456789012345678, 0.1, 1 / 3, 1e-4, 1e-5, 1e300, 1700000000000})
return cjson.encode({{}, {a = {true, false, cjson.null}}, {[1] = 1, [4] = 4}, {[1.5] = 1}, {[0] = 1}, '\0\8\9\10\12\13\31"\\/\127\200'})
return cjson.encode({[100] = 1})
return cjson.encode({[true] = 1})
return cjson.encode(1 / 0)
return cjson.encode(type)
return cjson.encode()
return {cjson.encode_max_depth(), cjson.encode_keep_buffer(), cjson.encode_sparse_array(true)}
return {cjson.encode({[100] = 1}), cjson.encode_number_precision(3), cjson.encode({1234, 0.98765, 999.9}), cjson.encode_number_precision(14)}
return cjson.encode(cjson.decode(' [1e2, -0, 0x10, +1, 01, {"a": [null, {}]}, "\\u00e9\\ud83d\\ude00\\/\\n\\u0000"] '))
local all = {} for i, text in ipairs{'', '[1,]', '[1 2]', '{1:1}', '{"a" 1}', '{"a":1,}', '{"a":1]', '1 "a"', 'nul', '-', '.5'} do all[i] = select(2, pcall(cjson.decode, text)) end return all
local all = {} for i, text in ipairs{'"abc', '"a\\x"', '"\\ud83d"', '"\\u12"', '\0\0', '[,'} do all[i] = select(2, pcall(cjson.decode, text)) end return all
local all = {} for e = 0, 62 do all[e + 1] = cmsgpack.pack(2^e - 1, 2^e, -2^e, -2^e - 1) end return all
local all = {} for e = 0, 52 do all[e + 1] = {cmsgpack.unpack(cmsgpack.pack(2^e - 1, 2^e, -2^e, -2^e - 1))} end return all
return cmsgpack.pack(0.5, 0.1, 1 / 0, 2^64, true, nil, {}, {a = 1}, {1, nil, 3}, type, ('x'):rep(31), ('x'):rep(32), ('x'):rep(256))
local list, map = {}, {} for i = 1, 20 do list[i], map[-i] = i, i end local packed = cmsgpack.pack(list, map) local l, m = cmsgpack.unpack(packed) return {packed, l, m[-20]}
return {{cmsgpack.unpack_one('\1\2\3', 1)}, {cmsgpack.unpack_limit('\1\2\3', 5)}, tostring(cmsgpack.unpack('\202\63\0\0\0'))}
return cmsgpack.unpack('\146\1')
return cmsgpack.unpack('\193')
return struct.pack('>bBhHi3I4l<hI8fdxsc2c0', -1, 255, -2, 3, -4, 5, -6, 7, 2^40, 1.5, 0.1, 'ab', 'cde', 'fg')
return {struct.unpack('>bi3<HdBc0sxf', struct.pack('>bi3<HdBc0sxf', -1, -70000, 65535, 8, 2, 'ab', 'cd', 4))}
return {struct.size('!bi'), struct.size('!2bd'), struct.size('bi'), struct.pack('!4bhbi', 1, 2, 3, 4), struct.unpack('b', 'abc', 3)}
return struct.unpack('i', 'a')
return struct.pack('y', 1)
return struct.size('s')
return {{err = 'MINE \255'}, cjson._VERSION, collectgarbage('stop'), redis.call('migrate', '127.0.0.1', redis.call('info', 'server'):match('tcp_port:(%d+)'), 'none', 0, 1)}
