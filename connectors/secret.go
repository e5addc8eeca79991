package connectors

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Secrets is a function that reads the named secret from its file, and removes the trailing newline.
// Connectors may call it for every event, so that a new value needs no restart. The error for a missing
// secret is [io/fs.ErrNotExist].
type Secrets func(name string) (string, error)

// Secret is a connector setting that refers to a secret by name, and is written "secret:NAME". It cannot hold
// the value itself, because sink and source definitions are stored and shown in plain text.
type Secret string

var secretForm = regexp.MustCompile(`^secret:([A-Za-z0-9_][A-Za-z0-9._-]*)$`)

// UnmarshalText implements [encoding.TextUnmarshaler].
func (s *Secret) UnmarshalText(text []byte) error {
	match := secretForm.FindSubmatch(text)
	if match == nil {
		return errors.New(`write "secret:NAME", and put the value into the file NAME in each node's directory of secrets; NAME has letters, digits, ".", "_" and "-"`)
	}
	*s = Secret(match[1])
	return nil
}

// Read returns the value of the secret, or "" if the setting was left out.
func (s Secret) Read(secrets Secrets) (string, error) {
	if s == "" {
		return "", nil
	}
	value, err := secrets(string(s))
	if err == nil && value == "" {
		err = fmt.Errorf("the secret %s is empty", s)
	}
	return value, err
}

// Names lists the secrets that are set, each once.
func Names(secrets ...Secret) []string {
	var names []string
	for _, s := range secrets {
		if s != "" {
			names = append(names, string(s))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Text is a setting that holds either a literal value or a reference to a [Secret].
type Text struct {
	Plain  string
	Secret Secret
}

// UnmarshalText implements [encoding.TextUnmarshaler].
func (t *Text) UnmarshalText(text []byte) error {
	// Parse any text that contains "secret:" as a reference to a secret. A malformed reference, such as
	// "Bearer secret:x" or "Secret:x", is then refused instead of being sent literally.
	if strings.Contains(strings.ToLower(string(text)), "secret:") {
		return t.Secret.UnmarshalText(text)
	}
	t.Plain = string(text)
	return nil
}

// Read returns the plain text, or the value of the secret.
func (t Text) Read(secrets Secrets) (string, error) {
	if t.Secret == "" {
		return t.Plain, nil
	}
	return t.Secret.Read(secrets)
}

// Redact removes secret values from a receiver's response, because some
// receivers quote the request.
func Redact(text string, values ...string) string {
	for _, value := range values {
		// Look for the trimmed value, because HTTP trims header values in transit.
		value = strings.TrimSpace(value)
		if value == "" {
			continue
		}
		// Also remove escaped forms. Base64 contains "/", "+" and "=", which URLs and the JSON encoders of
		// PHP, .NET and Gson escape.
		for _, form := range slices.Compact([]string{
			value, url.QueryEscape(value),
			strings.ReplaceAll(value, "/", `\/`), strings.ReplaceAll(value, "+", `\u002B`), strings.ReplaceAll(value, "=", `\u003d`),
		}) {
			text = strings.ReplaceAll(text, form, "[secret]")
		}
	}
	return text
}
