package postgres

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/jackc/pgx/v5"
)

// This file tells a row that was read from a new one with the same key, type and payload, by its other columns.

// lookalikeRange is how many ids on each side of an anchor are searched for a row with the same content.
const lookalikeRange = 1000

// evidenceColumns selects the value of tableState.evidence, for the table t. Only readable times and random ids
// count. A new row can repeat what a lost one had from a sequence, as a version, as a status or as a date, and would
// then pass for it. For the same reason, a time counts only with a fraction of a second, unless the server sets it.
const evidenceColumns = `array(
	select format(case
		when not is_time then '%I::text'
		when fill ~* '^(now|(clock|statement|transaction)_timestamp)\(\)$|^(current_|local)timestamp(\(\d\))?$' then 'extract(epoch from %I)::text'
		else 'case when date_trunc(''second'', %1$I) <> %1$I then extract(epoch from %1$I)::text end'
	end, attname)
	from pg_attribute left join pg_attrdef on adrelid = attrelid and adnum = attnum, lateral (
		select atttypid in ('timestamp'::regtype, 'timestamptz'::regtype) as is_time, coalesce(pg_get_expr(adbin, adrelid), '') as fill) c
	where attrelid = t and attnum > 0 and not attisdropped and attgenerated = '' and has_column_privilege(t, attnum, 'select')
		and (is_time or atttypid = 'uuid'::regtype or fill ~ 'gen_random_uuid|uuid_generate_v4') and fill !~ 'nextval|xact_id|txid'
	order by attnum)`

// evidenceSQL returns an SQL array with the evidence of a row.
func (t *tableState) evidenceSQL() string {
	return "(array[" + strings.Join(t.evidence, ", ") + "]::text[])"
}

// evidenceSum returns the checksum of such an array as text, or 0 if the table has no evidence.
func (t *tableState) evidenceSum(evidence string) uint32 {
	if len(t.evidence) == 0 {
		return 0
	}
	return crc32.ChecksumIEEE([]byte(evidence))
}

// hasLookalike reports whether another transaction has written a row that cannot be told from the highest one that
// was read. Evidence tells them apart only if that row's is still as it was read.
func (c *cursor) hasLookalike(ctx context.Context, t *tableState) (bool, error) {
	const query = `with near as not materialized (
			select id, txid::text, aggregateid::text, type::text, payload::text, %[5]s as evidence from %[1]s where id between %[3]d and %[4]d)
		select a.evidence::text, count(b.id) > 0,
			bool_or(b.id is not null and not exists (select from unnest(a.evidence, b.evidence) e (own, other) where own <> other))
		from near a left join near b on a.txid <> b.txid
			and (a.aggregateid, a.type, a.payload) is not distinct from (b.aggregateid, b.type, b.payload)
		where a.id = %[2]d group by 1`
	id := c.at.highest.id
	var evidence string
	var sameContent, sameEvidence bool
	err := c.conn.QueryRow(ctx, fmt.Sprintf(query, t.quoted, id, id-lookalikeRange, id+lookalikeRange, t.evidenceSQL())).Scan(&evidence, &sameContent, &sameEvidence)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	unchanged := c.at.evidence != 0 && c.at.evidence == t.evidenceSum(evidence)
	return sameEvidence || sameContent && !unchanged, err
}
