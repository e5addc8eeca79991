package query

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strings"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

// scope identifies the request that a page token or a cursor belongs to. A token ends in a checksum of its
// content and its scope. Without that check, a truncated token or one from another request would silently
// skip entities. A token is not a secret and grants no permissions.
type scope uint32

func scopeOf(parts ...string) scope { return scope(crc32.ChecksumIEEE(fmt.Appendf(nil, "%q", parts))) }

func (s scope) sum(b []byte) uint32 { return crc32.Update(uint32(s), crc32.IEEETable, b) }

func (s scope) token(m proto.Message) (string, error) {
	b, err := proto.Marshal(m)
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, s.sum(b))), err
}

// read decodes a token, and reports whether it is valid for this scope.
func (s scope) read(token string, to proto.Message) bool {
	content, sum, ok := splitToken(token)
	return ok && sum == s.sum(content) && proto.Unmarshal(content, to) == nil
}

func splitToken(token string) (content []byte, sum uint32, ok bool) {
	b, err := base64.RawURLEncoding.DecodeString(strings.Trim(token, "\ufeff \t\r\n"))
	end := len(b) - crc32.Size
	if err != nil || end < 0 {
		return nil, 0, false
	}
	return b[:end], binary.BigEndian.Uint32(b[end:]), true
}

// ClusterOf returns the id of the cluster that has issued the cursor of a change stream, or "" for any other text.
func ClusterOf(cursor string) string {
	var decoded nodev1.ChangeCursor
	if content, _, ok := splitToken(cursor); !ok || proto.Unmarshal(content, &decoded) != nil {
		return ""
	}
	return decoded.GetClusterId()
}
