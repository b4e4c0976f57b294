"""The Lua scripts of a ledger in Redis, and the Redis keys that they read and write.

The name of each Redis key begins with ``otpy:{cron}:``. Three of them are hashes:

- ``rows`` has each row under its *row key*, which is its table and primary key. Both the row and
  the row key are JSON.
- ``more`` is like ``rows``, for the tables that migrations have added.
- ``state`` has the format, the lock, the numbers of the latest changes, and the epochs.

The others are sorted sets of row keys. ``order`` has the rows of ``rows``, and ``gone`` the most
recently deleted rows, both sorted by the number of the change. The remaining seven sets are
indexes, which a ledger of otpy 0.3 lacks:

- ``live`` and ``left`` are like ``order`` and ``gone``, for the rows that are not history. These
  are the rows that each program copies.
- ``sole`` has each finished slot that is the only one of its entry, by time. Pruning skips these.
- ``ended`` has all other finished slots, by time.
- ``failed`` has the failed slots, by time.
- ``over`` has the stored entries that have ended or were removed, by position.
- ``named`` is sorted as text. It has the ended entries by name. It also has the finished slots by
  name, then by a letter ("r" if the slot has a result, otherwise "s"), and then by time.

The script that begins a transaction updates the indexes from ``order`` and ``gone``, ``STEP_ROWS``
rows at a time. If the indexes do not match the rows, the script rebuilds them.

The numbers of changes can be compared only within an *epoch*. A new epoch begins when the server
has restarted or failed over, or when the Redis keys do not match each other. Every program then
makes a new copy of the rows. The indexes survive a restart.
"""

from otpy.cron._machines.slots import DIED
from otpy.cron._tables import PAUSED, REMOVED, SECONDS, STORED

NAMES = "rows, order, gone, state, more, live, left, sole, ended, failed, over, named"
KEYS = tuple(f"otpy:{{cron}}:{name}" for name in NAMES.split(", "))
PAGE_ROWS = 1000  # rows of one answer, during which the server serves nobody else
STEP_ROWS = 2500  # rows that one script adds to the indexes
KEPT_DELETIONS = 20_000  # whoever has missed more of them begins anew

COMMON = f"""
local {NAMES} = unpack(KEYS)
local call, PAGE, STEP, KEPT = redis.call, {PAGE_ROWS}, {STEP_ROWS}, {KEPT_DELETIONS}
local DIED, REMOVED, PAUSED = '{DIED}', {REMOVED * SECONDS}, {PAUSED * SECONDS}
local function get(name) return call('HGET', state, name) end
local function number(name) return tonumber(get(name)) or -1 end
local function size(key) return call('ZCARD', key) end
local function list(items) return '[' .. table.concat(items, ',') .. ']' end
local function row_of(key) return call('HGET', rows, key) or call('HGET', more, key) end
-- A full server lets a script go on whose first write is a deletion.
local function set(...) call('HDEL', state, ''); call('HSET', state, ...) end
local function sizes()
    local found = {{call('HLEN', more)}}
    for at = 6, #KEYS do table.insert(found, size(KEYS[at])) end
    return list(found)
end
local function is_whole()
    local count = call('HLEN', rows)
    return number('rows') == count and size(order) == count and number('gone') == size(gone)
end
"""
INDEXING = r"""
-- These two return whether the row is history, and ``index`` whether it is live.
local function index_slot(key, name, row)
    local function member(group, at)
        return name .. '\0' .. group .. string.format('%017.0f', at) .. '\0' .. key
    end
    local old = call('ZSCORE', ended, key) or call('ZSCORE', sole, key)
    local finished = row and tonumber(row[10])
    if old then
        call('ZREM', named, member('r', old), member('s', old))
        for _, one in ipairs({sole, ended, failed}) do call('ZREM', one, key) end
    end
    if finished then
        local has_result = row[4] == 'done' or row[4] == 'failed' or row[11] == DIED
        call('ZADD', named, 0, member(has_result and 'r' or 's', finished))
        call('ZADD', ended, finished, key)
        if row[4] == 'failed' then call('ZADD', failed, finished, key) end
    end
    local all = call('ZRANGEBYLEX', named, '[' .. name .. '\0', '(' .. name .. '\1', 'LIMIT', 0, 3)
    for _, one in ipairs(#all < 3 and all or {}) do
        local at, other = one:match('%z.(%d+)%z(.*)')
        call('ZREM', #all == 1 and ended or sole, other)
        call('ZADD', #all == 1 and sole or ended, at, other)
    end
    return finished
end
local function index_entry(key, name, row)
    local position, member = row and -row[6] or 0, '\0' .. name .. '\0' .. key
    if call('ZREM', over, key) == 1 then call('ZREM', named, member) end
    if position > 0 and position < REMOVED then call('ZADD', named, 0, member) end
    return position > 0 and position < PAUSED and call('ZADD', over, position, key)
end
local function index(key)
    local text, owner, name = row_of(key), unpack(cjson.decode(key))
    local as_history = ({otpy_cron_slot = index_slot, otpy_cron_entry = index_entry})[owner]
    local is_history = as_history and as_history(key, name, text and cjson.decode(text))
    local is_live = text and not is_history
    if call('ZREM', is_live and left or live, key) == 1 or is_live then
        call('ZADD', is_live and live or left, call('HINCRBY', state, 'live number', 1), key)
    end
    return is_live
end
local function trim(deleted, most, floor)
    local last = size(deleted) - most - 1
    if last < 0 then return end
    set(floor, call('ZRANGE', deleted, last, last, 'WITHSCORES')[2])
    call('ZREMRANGEBYRANK', deleted, 0, last)
end
local function note_indexed(changes, deletions)
    trim(left, math.min(size(live) + PAGE, KEPT), 'live floor')
    set('indexed order', changes, 'indexed gone', deletions, 'sizes', sizes())
end
"""
# Does a step of repair or of indexing, and returns nothing, or returns the next page of changes.
# With the last page it takes the lock for ``who``, if it can.
BEGIN = f"""{COMMON}{INDEXING}
local who, server, fresh, known = unpack(ARGV, 1, 4)
local after, since, lasts = tonumber(ARGV[5]), tonumber(ARGV[6]), ARGV[7]
local function page(changes, from, most, latest)
    local keys = call('ZRANGEBYSCORE', changes, from + 1, '+inf', 'LIMIT', 0, most)
    return keys, #keys < most and latest or tonumber(call('ZSCORE', changes, keys[#keys]))
end
if number('format') > 1 then
    return redis.error_reply('ERR a later version of otpy has made this ledger')
end
if not is_whole() then
    if get('rows') ~= '' then
        set('format', 1, 'rows', '', 'cursor', 0, 'server', '', 'holder', '', 'floor', 0, 'gone', 0)
        call('UNLINK', order, gone)
    end
    local cursor, found = unpack(call('HSCAN', rows, get('cursor'), 'COUNT', STEP))
    set('cursor', cursor)
    for at = 1, #found, 2 do call('ZADD', order, 'NX', size(order) + 1, found[at]) end
    if cursor == '0' then set('rows', size(order), 'number', size(order)) end
    return
end
if get('server') ~= server then set('server', server, 'epoch', fresh, 'holder', '', 'until', 0) end
local newest, floor = number('number'), number('floor')
local is_miscounted = number('indexed order') >= newest and number('indexed gone') >= newest
    and size(live) + size(sole) + size(ended) + size(over) ~= size(order) + call('HLEN', more)
-- Every version sets the floor to 0 when it numbers the rows anew.
if floor == 0 or floor > number('indexed gone') or get('sizes') ~= sizes() or is_miscounted then
    call('UNLINK', unpack(KEYS, 6))
    set('floor', floor > 0 and floor or -1, 'index epoch', fresh, 'live number', 0, 'live floor', 0)
    for _, key in ipairs(call('HKEYS', more)) do index(key) end
    note_indexed(0, newest)
end
if math.min(number('indexed order'), number('indexed gone')) < newest then
    set('sizes', '') -- so that a full server takes the writes below
    local changed, changes = page(order, number('indexed order'), STEP, newest)
    local deleted, deletions = page(gone, number('indexed gone'), STEP, newest)
    for _, key in ipairs(changed) do index(key) end
    for _, key in ipairs(deleted) do index(key) end
    note_indexed(changes, deletions)
    if math.min(changes, deletions) < newest then return end
end
local epoch, latest = get('epoch') .. get('index epoch'), number('live number')
local is_anew = epoch ~= known or after > latest or number('live floor') > math.max(after, since)
if is_anew then after, since = 0, latest end
local keys, last = page(live, after, PAGE, latest)
local deleted, changes = call('ZRANGEBYSCORE', left, math.max(after, since) + 1, last), {{}}
for at, key in ipairs(deleted) do changes[at] = list({{key, 'null'}}) end
for _, key in ipairs(keys) do table.insert(changes, list({{key, row_of(key)}})) end
local clock, holder = call('TIME'), get('holder')
local now, outcome = clock[1] * 1000000 + clock[2], last < latest and 'behind' or 'ready'
if outcome == 'ready' and who ~= '' then
    if holder == '' or number('until') <= now or holder:match('^%w+') == who:match('^%w+') then
        set('holder', who, 'until', string.format('%.0f', now + lasts))
    else
        outcome = 'locked'
    end
end
return {{outcome, now, epoch, is_anew and 1 or 0, last, since, list(changes)}}
"""
# Stores rows and frees the lock. A full server takes only a commit that adds no row.
COMMIT = f"""{COMMON}{INDEXING}
if get('holder') ~= ARGV[1] or not is_whole() then return 'lost' end
local is_full = type(redis.pcall('HSET', state, 'holder', '')) == 'table'
set('holder', '')
local newest, not_live = number('number'), {{}}
local is_of_format_1 = {{entry = true, slot = true, node = true, number = true}}
if get('sizes') ~= sizes() or number('indexed order') ~= newest then return 'lost' end
for at = 2, is_full and #ARGV or 0, 2 do
    if ARGV[at + 1] ~= '' and not row_of(ARGV[at]) then return 'full' end
end
for at = 2, #ARGV, 2 do
    local key, row = ARGV[at], ARGV[at + 1]
    local hash = is_of_format_1[key:match('otpy_cron_(.-)"')] and rows or more
    if row == '' then call('HDEL', hash, key) else call('HSET', hash, key, row) end
    if hash == rows then
        newest = newest + 1
        call('ZREM', row == '' and order or gone, key)
        call('ZADD', row == '' and gone or order, newest, key)
    end
    if not index(key) then table.insert(not_live, key) end
end
trim(gone, KEPT, 'floor')
set('number', newest, 'rows', call('HLEN', rows), 'gone', size(gone))
note_indexed(newest, newest)
return {{number('live number'), not_live}}
"""
# Answers as many queries as fit into a page, each with its rows and the last member that it has
# seen. A query is the key of a row, or a command on an index. Returns nothing after a loss of data.
FETCH = f"""{COMMON}
if get('sizes') ~= sizes() or get('epoch') .. get('index epoch') ~= ARGV[1] then return end
local answers, count = {{}}, 0
for at, query in ipairs(cjson.decode(ARGV[3])) do
    local members, found = type(query) == 'string' and {{query}} or call(unpack(query)), {{}}
    for _, member in ipairs(members) do
        local fits = member:match('%Z+'):gsub('{STORED}', ''):find(ARGV[2], 1, true)
        found[#found + 1] = fits and row_of(member:match('^.*%z(.*)') or member) or nil
    end
    answers[at] = list({{list(found), cjson.encode(members[#members] or '')}})
    count = count + #members
    if count >= PAGE then break end
end
return list(answers)
"""
