package sharding

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Server permanently identifies one replica of a Raft group by its node, the incarnation of that node's data
// directory, and the generation that the placement gave it.
type Server struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	Generation  uint64 `json:"generation"`
}

// String returns node#incarnation#generation. Votes and configurations are stored in this form.
func (s Server) String() string {
	return s.Node + "#" + s.Incarnation + "#" + strconv.FormatUint(s.Generation, 10)
}

// Validate refuses a server that [ParseServer] could not read back.
func (s Server) Validate() error {
	switch {
	case s.Node == "" || strings.Contains(s.Node, "#"):
		return fmt.Errorf("node name %q is empty or contains '#'", s.Node)
	case s.Incarnation == "" || strings.Contains(s.Incarnation, "#"):
		return fmt.Errorf("incarnation %q of node %s is empty or contains '#'", s.Incarnation, s.Node)
	case s.Generation == 0:
		return errors.New("replica generations start at 1")
	}
	return nil
}

// ParseServer reads what [Server.String] writes.
func ParseServer(id string) (Server, error) {
	parts := strings.Split(id, "#")
	if len(parts) != 3 {
		return Server{}, fmt.Errorf("server id %q is not node#incarnation#generation", id)
	}
	generation, err := strconv.ParseUint(parts[2], 10, 64)
	if err != nil {
		return Server{}, fmt.Errorf("server id %q: %w", id, err)
	}
	s := Server{Node: parts[0], Incarnation: parts[1], Generation: generation}
	return s, s.Validate()
}
