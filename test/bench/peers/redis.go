package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"

	"github.com/redis/rueidis"

	"writ/internal/tools/process"
)

func startRedis(r *run) ([]string, error) {
	address := r.address()
	host, port, _ := net.SplitHostPort(address)
	_, err := r.start(process.Command{Args: []string{
		"redis-server", "--bind", host, "--port", port, "--dir", r.dir, "--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0",
	}})
	return []string{address}, err
}

const (
	redisExecute = `
local answer = redis.call('GET', KEYS[1])
if answer then return answer end
answer = redis.call('HINCRBY', KEYS[2], 'n', 1) .. ' ' .. redis.call('HINCRBY', KEYS[2], 't', ARGV[1])
redis.call('SET', KEYS[1], answer)
redis.call('XADD', 'outbox', '*', 'e', ARGV[2])
return answer`
	// ARGV has key, statement and amount of each event.
	redisApply = `
for i = 1, #ARGV, 3 do
  if redis.call('SET', 'p:' .. ARGV[i], '', 'NX') then
    redis.call('HINCRBY', 's:' .. ARGV[i+1], 'n', 1)
    redis.call('HINCRBY', 's:' .. ARGV[i+1], 't', ARGV[i+2])
  end
end
return 0`
	redisConfirm = `
redis.call('XACK', 'outbox', 'relay', unpack(ARGV))
return redis.call('XDEL', 'outbox', unpack(ARGV))`
	// ARGV has the cursor and the size of a piece. No key changes meanwhile, so SCAN gives each once.
	redisAudit = `
local piece = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2])
local sums = {tonumber(piece[1]), 0, 0, 0, 0, 0}
for _, key in ipairs(piece[2]) do
  local at = ({['a:'] = 2, ['s:'] = 4})[key:sub(1, 2)]
  if at then
    sums[at], sums[at+1] = sums[at] + redis.call('HGET', key, 'n'), sums[at+1] + redis.call('HGET', key, 't')
  elseif key ~= 'outbox' then
    sums[6] = sums[6] + 1
  end
end
return sums`
)

type redisStore struct {
	client                  rueidis.Client
	command, apply, confirm *rueidis.Lua
}

func openRedis(ctx context.Context, endpoints []string) (store, error) {
	if err := awaitPort(ctx, endpoints[0]); err != nil {
		return nil, err
	}
	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: endpoints, DisableCache: true})
	if err != nil {
		return nil, err
	}
	return &redisStore{c, rueidis.NewLuaScript(redisExecute), rueidis.NewLuaScript(redisApply), rueidis.NewLuaScript(redisConfirm)},
		c.Do(ctx, c.B().XgroupCreate().Key("outbox").Group("relay").Id("0").Mkstream().Build()).Error()
}

func (s *redisStore) execute(ctx context.Context, c command) (t tally, err error) {
	answer, err := s.command.Exec(ctx, s.client, []string{"k:" + c.name(), "a:" + strconv.Itoa(c.entity())},
		[]string{strconv.FormatInt(c.effect().Sum, 10), rueidis.BinaryString(c)}).ToString()
	if err == nil {
		_, err = fmt.Sscan(answer, &t.Count, &t.Sum)
	}
	return t, err
}

func (s *redisStore) read(ctx context.Context, account int) (t tally, err error) {
	fields, err := s.client.Do(ctx, s.client.B().Hmget().Key("a:"+strconv.Itoa(account)).Field("n", "t").Build()).AsIntSlice()
	if err != nil {
		return t, err
	}
	return tally{fields[0], fields[1]}, nil
}

func (s *redisStore) relay(ctx context.Context) error {
	return repeat(slices.Repeat([]func() error{func() error { return s.deliver(ctx) }}, relays)...)
}

func (s *redisStore) deliver(ctx context.Context) error {
	read, err := s.client.Do(ctx, s.client.B().Xreadgroup().Group("relay", "r").Count(relayBatch).Block(0).Streams().Key("outbox").Id(">").Build()).AsXRead()
	if err != nil {
		return err
	}
	var ids, args []string
	for _, entry := range read["outbox"] {
		c := command(entry.FieldValues["e"])
		ids, args = append(ids, entry.ID), append(args, c.name(), strconv.Itoa(c.entity()), strconv.FormatInt(c.effect().Sum, 10))
	}
	if err := s.apply.Exec(ctx, s.client, nil, args).Error(); err != nil {
		return err
	}
	return s.confirm.Exec(ctx, s.client, nil, ids).Error()
}

func (s *redisStore) audit(ctx context.Context) (audit, error) {
	// The script would hold up a relay that is behind.
	if left, err := s.client.Do(ctx, s.client.B().Xlen().Key("outbox").Build()).AsInt64(); err != nil || left > 0 {
		return audit{Outbox: left}, err
	}
	var a audit
	for script, cursor := rueidis.NewLuaScript(redisAudit), int64(0); ; {
		n, err := script.Exec(ctx, s.client, nil, []string{strconv.FormatInt(cursor, 10), strconv.Itoa(auditPiece)}).AsIntSlice()
		if err != nil {
			return a, err
		}
		a.Accounts, a.Statements, a.Keys = a.Accounts.plus(tally{n[1], n[2]}), a.Statements.plus(tally{n[3], n[4]}), a.Keys+n[5]
		cursor = n[0]
		if cursor == 0 {
			return a, nil
		}
	}
}
