package connectors_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"writ/connectors"
	"writ/connectors/all"
)

// mistakes are a connector, its settings, and what the error must say. None may repeat hunter2.
var mistakes = [][3]string{
	{"webhook", `null`, "JSON object"},
	{"webhook", `{}`, `"url" is missing`},
	{"webhook", `{"URL": "http://h"}`, `"URL" is not a known field; the fields are url,`},
	{"webhook", `{"url": "h:80/x"}`, "https://"},
	{"webhook", `{"url": "http://h/x "}`, "no space"},
	{"webhook", `{"url": "http://h/\u200b"}`, "invisible"},
	{"webhook", `{"url": "http://h/{key}"}`, "placeholder"},
	{"webhook", `{"url": "http://h:99999"}`, "65535"},
	{"webhook", `{"url": "http://u:hunter2@h"}`, "no user or password"},
	{"webhook", `{"url": "http://h", "secret": "hunter2"}`, "secret:NAME"},
	{"webhook", `{"url": "http://h", "secret": "secret:../x"}`, "secret:NAME"},
	{"webhook", `{"url": "http://h", "secret": null}`, "leave it out"},
	{"webhook", `{"url": "http://h", "cloudevents": "true"}`, "true or false"},
	{"webhook", `{"url": "http://h", "headers": {"authorization": "hunter2"}}`, "secret:NAME"},
	{"webhook", `{"url": "http://h", "headers": {"Key": "Token secret:x"}}`, "secret:NAME"},
	{"webhook", `{"url": "http://h", "headers": {"A": "1", "a": "2"}}`, "already"},
	{"webhook", `{"url": "http://h", "headers": {"A": null}}`, "no value"},
	{"http", `{"url": "http://h"}`, `"key_window" is missing`},
	{"http", `{"url": "http://h", "key_window": 24}`, "with its unit"},
	{"http", `{"url": "http://h", "key_window": "24"}`, "with its unit"},
	{"http", `{"url": "http://h", "key_window": "-1h"}`, "above zero"},
	{"http", `{"url": "http://h", "key_window": "1h", "unknown": "park"}`, "leave one"},
	{"http", `{"url": "http://h", "unknown": "Park"}`, `"repeat" or "park"`},
	{"http", `{"url": "http://h", "key_window": "1h", "declined": ["402"]}`, "whole numbers"},
	{"http", `{"url": "http://h", "key_window": "1h", "declined": [402, 429]}`, "always retried"},
	{"http", `{"url": "http://h", "key_window": "1h", "declined": [200]}`, "400 to 499"},
	{"webhook", `{"url": "http://h", "ca": "secret:x"}`, "https://"},
	{"webhook", `{"url": "https://h", "client_cert": "secret:x"}`, "go together"},
	{"webhook", `{"url": "https://h", "oauth": {"token_url": "https://h", "client_id": "a", "client_secret": "hunter2"}}`, "secret:NAME"},
	{"webhook", `{"url": "https://h", "oauth": {"client_id": "a", "client_secret": "secret:x"}}`, `"token_url" is missing`},
	{"webhook", `{"url": "https://h", "oauth": "hunter2"}`, "JSON object"},
	{"kafka", `{"brokers": ["h:1"], "sasl": "AWS_MSK_IAM"}`, `needs "tls"`},
	{"kafka", `{"brokers": ["h:1"], "sasl": "OAUTHBEARER"}`, `"oauth" go together`},
	{"kafka", `{"brokers": ["h:1"], "compression": "zip"}`, "gzip"},
	{"s3", `{"url": "http://h/b", "access_key": "a"}`, "go together"},
	{"mail", `{"server": "h:25", "from": "a@h", "repeats": 2}`, `"unknown": "repeat"`},
	{"mail", `{"server": "h:25", "from": "a@h", "unknown": "repeat", "repeats": 0}`, "from 1 to 100"},
	{"kafka", `{"brokers": "h:1"}`, "a list"},
	{"kafka", `{"brokers": []}`, "missing"},
	{"kafka", `{"brokers": [null]}`, "host:port"},
	{"kafka", `{"brokers": ["a:1,b:1"]}`, "one address"},
	{"kafka", `{"brokers": ["h:1"], "topic": "a b"}`, "name of a topic"},
	{"kafka", `{"brokers": ["h:1"], "topic": "{kind}"}`, "{source.kind}"},
	{"kafka", `{"brokers": ["h:1"], "user": "u"}`, "go together"},
	{"postgres", `{"url": "postgres://u:hunter2@h", "statement": "select"}`, "secret:NAME"},
	{"postgres", `{"url": "secret:x", "statement": "select f($1, @key)"}`, "@id"},
	{"postgres", `{"url": "secret:x", "statement": "select @payload"}`, "@body"},
	{"postgres", `{"url": "secret:x", "statement": "rollback"}`, "begins with"},
	{"postgres", `{"url": "secret:x", "statement": "/* a */ rollback /* b */ -- select"}`, "begins with"},
	{"postgres", `{"url": "secret:x", "statement": "select", "processed_table": "a;b"}`, "schema.table"},
	{"nats", `{"servers": ["nats://h:1"], "subject": "a"}`, "without a scheme"},
	{"nats", `{"servers": ["h:1"], "subject": "a.>"}`, "wildcards"},
	{"s3", `{"url": "s3://b", "access_key": "a", "secret_key": "secret:x"}`, "https://"},
	{"s3", `{"url": "http://h/b", "access_key": "a", "secret_key": "secret:x", "object": "{key}"}`, "needs {id}"},
	{"mail", `{"server": "h", "from": "a@h"}`, "host:port"},
	{"mail", `{"server": "h:465", "from": "a@h"}`, "implicit"},
	{"mail", `{"server": "h:25", "from": ["a@h"]}`, "write a string"},
	{"redis", `{"server": "h:1", "stream": "a "}`, "space"},
	{"redis", `{"server": "h:1", "stream": "${key}"}`, "placeholders"},
	{"redis", `{"server": "h:1", "stream": "a", "max_length": 1.000}`, "whole number"},
}

func TestMistakesInSettings(t *testing.T) {
	t.Parallel()
	for _, m := range mistakes {
		_, err := all.Connectors()[m[0]]([]byte(m[1]), nil)
		if got := fmt.Sprint(err); !strings.Contains(got, m[2]) || strings.Contains(got, "hunter2") {
			t.Errorf("%s %s: %s; want %s", m[0], m[1], got, m[2])
		}
	}
}

// FuzzSettings gives Open no secrets to read. It connects to nothing.
func FuzzSettings(f *testing.F) {
	for _, m := range mistakes {
		f.Add([]byte(m[1]))
	}
	f.Fuzz(func(t *testing.T, settings []byte) {
		for name, open := range all.Connectors() {
			if c, err := open(settings, nil); err == nil && (c.Promise().Timeout <= 0 || c.Promise().Target == "") {
				t.Errorf("%s promises %+v", name, c.Promise())
			}
		}
	})
}

// FuzzTemplate wants any id back from the one word that it has become.
func FuzzTemplate(f *testing.F) {
	for _, id := range awkward {
		f.Add(id)
	}
	f.Fuzz(func(t *testing.T, id string) {
		name := connectors.Template("a.{key}.b").Expand(&connectors.Event{Key: id}, func(v string) string { return connectors.Escape(v, "") })
		words := strings.Split(name, ".")
		if got, _ := url.PathUnescape(words[1]); got != id || len(words) != 3 || strings.ContainsAny(name, "/ *>{\r\n") {
			t.Errorf("%q becomes %q", id, name)
		}
	})
}
