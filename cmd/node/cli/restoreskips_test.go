package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"writ/actors/entity"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
	"writ/sharding"
	"writ/test/helpers/virtual"
)

// An event is skipped while its sink is not defined, so only its emitter counts it. A forced restore then takes
// the emitter from an older backup.
func TestAuditAfterALostSkip(t *testing.T) { virtual.Test(t, testAuditAfterALostSkip) }

func testAuditAfterALostSkip(t *testing.T) {
	const senders entity.Name[*accountv1.Balance] = "sender"
	send := entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](senders)
	kinds := func() []entity.Definer {
		k := senders.Kind()
		send.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
			c.Emit(entity.To("cash", "all"), cmd)
			return s, nil
		})
		return []entity.Definer{k}
	}
	shardOf := func(kind, id string) int {
		return int(sharding.Locate(4, entity.Ref{Tenant: "default", Kind: kind, ID: id}))
	}
	id := "x"
	for shardOf("sender", id) == shardOf("cash", "all") {
		id += "x"
	}
	_, secrets := (&processor{keys: map[string]bool{}, booked: map[string]int{}}).fork(t, 1)
	c, archive := operate(t, 1, kinds, secrets), t.TempDir()
	c.backUp(archive)
	entitytest.Call(t, c.Client(), send, id, &accountv1.Deposit{})
	c.writ("lanes", "pause", "--entity", "sender/"+id, "--yes") // unless it has parked already
	c.writ("lanes", "skip", "--entity", "sender/"+id, "--replay", "--yes")
	c.Quiesce()
	c.define("sinks", `{"cash": {"http": {"url": "secret:processor", "unknown": "park"}}}`)
	c.writ("audit").says(t, 0, "dropped by operators 1")
	files, err := filepath.Glob(filepath.Join(archive, c.backUp(archive, "--full"), fmt.Sprintf("shard-%04d-*", shardOf("sender", id))))
	noError(t, err)
	noError(t, os.Remove(files[0]))

	for _, flags := range [][]string{{"--force", "--yes"}, nil} { // a later restore keeps the allowance
		dir, _ := restoreBackup(t, archive, flags...)
		c, archive = operate(t, 1, kinds, secrets, on(dir)), t.TempDir()
		c.writ("cluster", "resume")
		c.writ("audit").says(t, 0, "dropped by operators 1")
		c.backUp(archive)
	}
}
