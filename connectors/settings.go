package connectors

import (
	"cmp"
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/base/socket"
)

// Decode reads a JSON object into the tagged fields of a struct, including those of embedded structs. Unlike
// encoding/json, it rejects unknown names, names in a different case, and null. A field with a tag such as
// `need:"what it is"` is required, and the tag's text appears in the error if the field is missing. Errors do
// not quote values, because a value may be a password that was put in the wrong field.
func Decode(object []byte, into any) error {
	var given map[string]json.RawMessage
	if json.Unmarshal(object, &given) != nil || given == nil {
		return errors.New("write a JSON object, {…}")
	}
	settings := reflect.ValueOf(into).Elem()
	var names []string
	var missing error
	for _, field := range reflect.VisibleFields(settings.Type()) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" {
			continue
		}
		names = append(names, name)
		value := settings.FieldByIndex(field.Index)
		if raw, ok := given[name]; ok {
			if err := decodeValue(raw, value); err != nil {
				return &SettingError{fmt.Errorf("%q: %w", name, err)}
			}
		}
		if what := field.Tag.Get("need"); what != "" && (value.IsZero() || value.Kind() == reflect.Slice && value.Len() == 0) {
			missing = cmp.Or(missing, fmt.Errorf("%q is missing: %s", name, what))
		}
		delete(given, name)
	}
	if len(given) > 0 { // report this first, because a missing setting may just be misspelled
		return &SettingError{fmt.Errorf("%q is not a known field; the fields are %s", slices.Sorted(maps.Keys(given))[0], strings.Join(names, ", "))}
	}
	return missing
}

// SettingError is the error of [Decode] for a setting that is unknown or has an invalid value, as
// opposed to one that is missing.
type SettingError struct{ err error }

func (e *SettingError) Error() string { return e.err.Error() }
func (e *SettingError) Unwrap() error { return e.err }

func decodeValue(raw []byte, value reflect.Value) error {
	if string(raw) == "null" {
		return errors.New("give it a value, or leave it out")
	}
	err := json.Unmarshal(raw, value.Addr().Interface())
	if _, ok := errors.AsType[*json.UnmarshalTypeError](err); !ok {
		return err
	}
	if value.Type() == reflect.TypeFor[Duration]() {
		return errDuration
	}
	if value.Type() == reflect.TypeFor[[]int]() {
		return errors.New("write a list of whole numbers, without quotation marks")
	}
	if value.Type() == reflect.TypeFor[*int]() {
		value = reflect.ValueOf(0)
	} else if _, isText := reflect.TypeAssert[encoding.TextUnmarshaler](value.Addr()); isText {
		value = reflect.ValueOf("")
	}
	return errors.New("write " + cmp.Or(map[reflect.Kind]string{
		reflect.Bool:  "true or false, without quotation marks",
		reflect.Int:   "a whole number, without quotation marks",
		reflect.Slice: `a list of texts, ["…"]`,
		reflect.Map:   `an object of texts, {"name": "…"}`,
	}[value.Kind()], "a string in quotation marks"))
}

// Duration is a setting such as "30s", "24h" or "3d". It is 0 only if it was left out.
type Duration time.Duration

var errDuration = errors.New(`write a time above zero with its unit, such as "30s", "15m", "24h" or "3d"`)

// UnmarshalText implements [encoding.TextUnmarshaler].
func (d *Duration) UnmarshalText(text []byte) error {
	length, err := time.ParseDuration(string(text))
	if number, ok := strings.CutSuffix(string(text), "d"); ok {
		var days uint64
		days, err = strconv.ParseUint(number, 10, 16)
		length = time.Duration(days) * 24 * time.Hour
	}
	if err != nil || length <= 0 {
		return errDuration
	}
	*d = Duration(length)
	return nil
}

// Or returns the duration, or the given default if it was left out.
func (d Duration) Or(fallback time.Duration) time.Duration {
	return cmp.Or(time.Duration(d), fallback)
}

// DefaultTimeout is the value of [Promise.Timeout] for a connector whose settings give no timeout.
const DefaultTimeout = 30 * time.Second

// Address is a setting of the form "host:port".
type Address string

// UnmarshalText implements [encoding.TextUnmarshaler].
func (a *Address) UnmarshalText(text []byte) error {
	host, port, _ := net.SplitHostPort(string(text))
	number, err := strconv.ParseUint(port, 10, 16)
	invalid := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("/@,;", r) }
	if err != nil || number == 0 || host == "" || strings.ContainsFunc(host, invalid) {
		return errors.New(`write one address as "host:port", without a scheme, a user or spaces`)
	}
	*a = Address(text)
	return nil
}

// Host returns the address without its port.
func (a Address) Host() string {
	host, _, _ := net.SplitHostPort(string(a))
	return host
}

// Dial connects to the address. It uses TLS if useTLS is true.
func (a Address) Dial(ctx context.Context, useTLS bool) (net.Conn, error) {
	if useTLS {
		return socket.DialTLS(ctx, string(a), nil)
	}
	return socket.Dial(ctx, string(a))
}

// DialWith is like Dial, but uses a connector's certificates.
func (a Address) DialWith(ctx context.Context, secure bool, certificates Certificates, secrets Secrets) (net.Conn, error) {
	if !secure {
		return a.Dial(ctx, false)
	}
	config, err := certificates.TLSConfig(secrets)
	if err != nil {
		return nil, err
	}
	return socket.DialTLS(ctx, string(a), config)
}

// OneOf checks that a setting has one of the allowed values.
func OneOf(name, value string, choices ...string) error {
	if slices.Contains(choices, value) {
		return nil
	}
	return fmt.Errorf(`%q: write "%s"`, name, strings.Join(choices, `" or "`))
}
