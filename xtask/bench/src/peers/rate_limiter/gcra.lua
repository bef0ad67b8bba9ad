-- The generic cell rate algorithm, as Redis users write it. A key holds the time at which its bucket is full.
-- The arguments are the microseconds per permit, the burst and the cost.
-- Returns whether the call is permitted, the remaining permits, and the milliseconds until a retry.
local interval, burst, cost = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local debt = math.max((tonumber(redis.call('GET', KEYS[1])) or now) - now, 0)
local new_debt = debt + cost * interval
if new_debt > burst * interval then
  return {0, math.floor(burst - debt / interval), math.ceil((new_debt - burst * interval) / 1000)}
end
redis.call('SET', KEYS[1], string.format('%.0f', now + new_debt), 'PX', math.ceil(new_debt / 1000))
return {1, math.floor(burst - new_debt / interval), 0}
