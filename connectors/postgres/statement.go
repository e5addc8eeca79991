package postgres

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"writ/connectors"
)

// statement is the user's SQL, with $1, $2 and so on in place of its named parameters. An event's values are
// passed as parameters, never as SQL text.
type statement struct {
	sql    string
	types  []uint32
	values []func(*connectors.Event) string
}

// effectful matches a statement that begins with an allowed keyword, after any comments. The statement must
// commit in one transaction with the row that marks the event as processed, in the table processed_events.
// Other statements, such as "rollback", could break that transaction.
var effectful = regexp.MustCompile(`(?is)^(\s|--[^\n]*\n|/\*.*?\*/)*(insert|update|delete|merge|select|with|call)\b`)

// numbered finds parameters such as $1 outside of quotes. It also matches whole quoted strings, so that a $1
// inside one is not matched by itself. The caller ignores those matches.
var numbered = regexp.MustCompile(`'[^']*'|"[^"]*"|\B\$\d`)

var errParameters = errors.New("the parameters are @id, @idempotency_key, @tenant, @key, @source_kind, @source_id, @type, @epoch, @sequence, @time and @body")

func (s *statement) UnmarshalText(text []byte) error {
	if !effectful.Match(text) {
		return errors.New("write one statement that begins with insert, update, delete, merge, select, with or call")
	}
	for _, match := range numbered.FindAll(text, -1) {
		if match[0] == '$' {
			return errParameters
		}
	}
	type event = *connectors.Event
	type parameter struct {
		oid   uint32
		value func(event) string
	}
	sql, used, err := pgx.NamedArgs{
		"id":              parameter{pgtype.UUIDOID, func(e event) string { return e.ID }},
		"idempotency_key": parameter{pgtype.TextOID, func(e event) string { return cmp.Or(e.IdempotencyKey, e.ID) }},
		"tenant":          parameter{pgtype.TextOID, func(e event) string { return e.Tenant }},
		"key":             parameter{pgtype.TextOID, func(e event) string { return e.Key }},
		"source_kind":     parameter{pgtype.TextOID, func(e event) string { return e.SourceKind }},
		"source_id":       parameter{pgtype.TextOID, func(e event) string { return e.SourceID }},
		"type":            parameter{pgtype.TextOID, func(e event) string { return e.Type }},
		"epoch":           parameter{pgtype.Int8OID, func(e event) string { return strconv.FormatUint(e.Epoch, 10) }},
		"sequence":        parameter{pgtype.Int8OID, func(e event) string { return strconv.FormatUint(e.Sequence, 10) }},
		"time":            parameter{pgtype.TimestamptzOID, func(e event) string { return e.Time.UTC().Format(time.RFC3339Nano) }},
		"body":            parameter{pgtype.JSONBOID, func(e event) string { return string(e.Body) }},
	}.RewriteQuery(context.Background(), nil, string(text), nil)
	if err != nil {
		return err
	}
	s.sql = sql
	for _, argument := range used {
		p, known := argument.(parameter)
		if !known {
			return errParameters
		}
		s.types, s.values = append(s.types, p.oid), append(s.values, p.value)
	}
	return nil
}

func (s *statement) arguments(e *connectors.Event) [][]byte {
	arguments := make([][]byte, len(s.values))
	for i, value := range s.values {
		arguments[i] = []byte(value(e))
	}
	return arguments
}
