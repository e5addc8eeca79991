package adminclient

import (
	"context"
	"fmt"
	"strings"
	"time"

	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// BackgroundAudit is the latest result of one shard's background auditor.
type BackgroundAudit struct {
	Shard        uint32    `json:"shard"`
	Node         string    `json:"node"`
	RecountedAt  time.Time `json:"recounted_at,omitzero"`
	Effects      uint64    `json:"effects"`
	Keys         uint64    `json:"keys"`
	LanesChecked uint64    `json:"lanes_checked"`
	Findings     []string  `json:"findings,omitempty"`
}

func (b BackgroundAudit) String() string {
	when := "not recounted yet"
	if !b.RecountedAt.IsZero() {
		when = "recounted " + b.RecountedAt.UTC().Format(time.RFC3339)
	}
	text := fmt.Sprintf("shard %d, auditor on %s: %s, effects %d, keys %d, lanes compared %d", b.Shard, b.Node, when, b.Effects, b.Keys, b.LanesChecked)
	lines := []string{text}
	for _, finding := range b.Findings {
		lines = append(lines, textutil.OneLine(finding))
	}
	return strings.Join(lines, "\n- ")
}

// AddBackground adds the findings of each shard's background auditor. Any finding fails the audit.
func (r *AuditReport) AddBackground(ctx context.Context, admin nodev1.AdminServiceClient, wait time.Duration) error {
	p := &patience{limit: wait}
	return EachShard(ctx, admin, func(shard uint32) error {
		res, err := patiently(ctx, p, admin, func(ctx context.Context, admin nodev1.AdminServiceClient) (*nodev1.AuditFindingsResponse, error) {
			return admin.AuditFindings(ctx, &nodev1.AuditFindingsRequest{Shard: shard})
		})
		if err != nil {
			return fmt.Errorf("read its findings: %w", err)
		}
		b := BackgroundAudit{
			Shard: res.GetShard(), Node: res.GetNode(), Effects: res.GetEffects(), Keys: res.GetKeys(),
			LanesChecked: res.GetLanesChecked(), Findings: res.GetFindings(), RecountedAt: TimeOf(res.GetFinishedAt()),
		}
		r.Background = append(r.Background, b)
		r.OK = r.OK && len(b.Findings) == 0
		return nil
	})
}
