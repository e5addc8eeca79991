package main

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strconv"

	"github.com/redis/rueidis"
)

func startRedis(r *run) ([]string, error) {
	address := r.address()
	host, port, _ := net.SplitHostPort(address)
	return []string{address}, r.start(exec.Command("redis-server", "--bind", host, "--port", port, "--dir", r.dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"))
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
	redisAudit = `
local function sum(pattern, field)
  local n = 0
  for _, key in ipairs(redis.call('KEYS', pattern)) do n = n + redis.call('HGET', key, field) end
  return n
end
return {sum('a:*', 'n'), sum('a:*', 't'), sum('s:*', 'n'), sum('s:*', 't'), #redis.call('KEYS', '[kp]:*'), redis.call('XLEN', 'outbox')}`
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
	n, err := rueidis.NewLuaScript(redisAudit).Exec(ctx, s.client, nil, nil).AsIntSlice()
	if err != nil {
		return audit{}, err
	}
	return audit{tally{n[0], n[1]}, tally{n[2], n[3]}, n[4], n[5]}, nil
}
