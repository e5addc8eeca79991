package bulk

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/internal/tools/adminclient"
)

// commandLine is one checked command of a file.
type commandLine struct {
	position
	kind, id, key string
	issuedAt      time.Time
	command       *anypb.Any
	// texts holds the command's string fields. They are checked for likely mistakes, and for ids of other
	// entities, whose later commands must wait for this one.
	texts []fieldText
}

// position is the location of an object in its file.
type position struct {
	line int
	nth  int // if several JSON objects begin on the line, the number of this one among them; otherwise 0
}

func (p position) String() string {
	if p.nth > 0 {
		return fmt.Sprintf("line %d, object %d", p.line, p.nth)
	}
	return fmt.Sprintf("line %d", p.line)
}

type fieldText struct{ field, text string }

func (l *commandLine) entity() [2]string { return [2]string{l.kind, l.id} }

func (l *commandLine) commandType() string {
	return l.command.GetTypeUrl()[strings.LastIndexByte(l.command.GetTypeUrl(), '/')+1:]
}

// errNoTime must not suggest the present time, which is wrong for a file that has been sent before.
var errNoTime = errors.New(`"issued_at" is missing: put the time at which this file was first sent into each line, or give it with --issued-at. ` +
	"Use the same time whenever you send the file again, or its commands can be executed twice")

// parse is [parseLine] for a line that may be sent, which needs a time. Without one, a line that is sent again after its
// key has been forgotten would be executed again.
func (c *fileCheck) parse(o fileObject) (*commandLine, error) {
	l, err := parseLine(c.types, o)
	if l == nil {
		return nil, err
	}
	if l.issuedAt.IsZero() {
		l.issuedAt = c.issuedAt
	}
	if l.issuedAt.IsZero() {
		return nil, errNoTime
	}
	return l, cmp.Or(err, CheckID(l.id))
}

// CheckID refuses an entity's id that looks like another one.
func CheckID(id string) error {
	if isPadded(id) {
		return errors.New("the id begins or ends with white space or an invisible character, so it would name another entity: remove that character")
	}
	return nil
}

func isPadded(text string) bool {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.In(r, unicode.Cc, unicode.Cf) }) != text
}

// parseLine validates one JSON object of a command file, without regard to the file's other objects. If the
// only problem is that the current schema refuses the command, it returns the error together with a line that
// can be sent as a retry.
func parseLine(schemas *adminclient.Schemas, o fileObject) (*commandLine, error) {
	if o.err != nil {
		return nil, o.err
	}
	if commandjson.Values(o.text) > maxValues {
		return nil, fmt.Errorf("a command may contain at most %d commas and brackets outside its strings", maxValues)
	}
	v, err := commandjson.Parse(o.text)
	if err != nil {
		return nil, err
	}
	l := &commandLine{position: o.position}
	if kind := v.Get("kind"); kind != nil { // it may follow the command
		l.kind = kind.Text
	}
	m := schemas.Of(l.kind)
	var refusal error // the command does not fit its schema, but the rest of the line is still checked
	fields := map[string]*string{"kind": &l.kind, "id": &l.id, "key": &l.key}
	for i, name := range v.Names {
		member := &v.Members[i]
		switch name {
		case "kind", "id", "key":
			if member.Sort == commandjson.Number {
				return nil, fmt.Errorf(`%q must be text: write "%s"`, name, member.Text)
			}
			if member.Sort != commandjson.Text {
				return nil, fmt.Errorf("%q must be text, in double quotation marks", name)
			}
			if strings.ContainsRune(member.Text, unicode.ReplacementChar) {
				return nil, fmt.Errorf("%q contains the replacement character \ufffd, a sign of an encoding error that can merge two names: correct it", name)
			}
			*fields[name] = member.Text
		case "issued_at":
			if member.Sort != commandjson.Text {
				return nil, errors.New(`"issued_at" must be a time, e.g. "2026-01-05T10:00:00Z": give the time of the first attempt`)
			}
			if l.issuedAt, err = commandjson.IssuedAt(member.Text); err != nil {
				return nil, fmt.Errorf(`"issued_at": %w`, err)
			}
		case "command":
			if member.Sort != commandjson.Object {
				return nil, errors.New(`"command" must be an object: {"@type":…} with the command's fields`)
			}
			l.command, err = commandjson.Command(m, "", member)
			if err != nil {
				refusal = fmt.Errorf(`"command": %w`, err)
				if name := member.Get("@type"); name == nil || name.Sort != commandjson.Text || name.Text == "" || adminclient.Unavailable(err) {
					return nil, refusal
				}
				l.command = m.Stored().Retry("", member)
			} else {
				refusal = checkValues(m, l.command)
			}
			l.texts = textsOf(member, name, l.texts)
		default:
			return nil, fmt.Errorf("unknown field %q: a line has \"kind\", \"id\", \"key\", \"command\" and \"issued_at\", spelled exactly like this", name)
		}
	}
	switch {
	case l.kind == "":
		return nil, errors.New(`"kind" is missing`)
	case l.id == "":
		return nil, errors.New(`"id" is missing`)
	case l.key == "":
		return nil, errors.New(`"key" is missing`)
	case l.command == nil:
		return nil, errors.New(`"command" is missing`)
	}
	return l, refusal
}

// checkValues returns an error if a node would refuse a command because of the declared types of its fields.
func checkValues(types *adminclient.Types, packed *anypb.Any) error {
	command, err := anypb.UnmarshalNew(packed, proto.UnmarshalOptions{Resolver: types})
	if err != nil {
		return err
	}
	return fieldtype.Error(fieldtype.CheckInput(command))
}

// textsOf appends the string fields of v to all.
func textsOf(v *commandjson.Value, field string, all []fieldText) []fieldText {
	for i := range v.Members {
		if v.Sort == commandjson.Object {
			field = v.Names[i]
		}
		if m := &v.Members[i]; m.Sort == commandjson.Text && field != "@type" {
			all = append(all, fieldText{field, m.Text})
		} else {
			all = textsOf(m, field, all)
		}
	}
	return all
}

// suspicious returns warnings about parts of a text that are valid but probably unintended.
func (t fieldText) suspicious() (remarks []string) {
	if isPadded(t.text) {
		remarks = append(remarks, fmt.Sprintf("%q begins or ends with white space or an invisible character, which is significant: without it, the name is a different one", t.field))
	}
	if strings.ContainsRune(t.text, unicode.ReplacementChar) {
		remarks = append(remarks, fmt.Sprintf("%q contains the replacement character \ufffd, a sign of an encoding error", t.field))
	}
	return remarks
}
