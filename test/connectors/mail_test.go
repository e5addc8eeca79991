package connectors_test

import (
	"encoding/json"
	"strings"
	"testing"

	"writ/connectors"
	"writ/test/servers"
)

func TestMail(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("starts servers that are not written in Go")
	}
	certificate, _ := trusted(t)
	box := servers.SMTP(t, certificate)
	c := open(t, "mail", `{"server": "`+box.Addr+`", "from": "Café <shop@example.com>", "user": "writ", "password": "secret:password"}`, secrets())
	equal(t, "at most once unless told otherwise", c.Promise().OpenMark && c.Promise().KeyWindow == 0, true)
	type fields = map[string]string
	mail := func(f fields) connectors.Event {
		e := lane("a", 1)[0]
		e.Body, _ = json.Marshal(f)
		return e
	}

	equal(t, "status", send(t, c, "refused", mail(fields{"to": "a@example.com, nobody@example.com"})).Answer.Status, 550)
	says(t, send(t, c, "trouble", mail(fields{"to": "full@example.com"})).Reason, "452")
	for _, f := range []fields{{}, {"to": ""}, {"to": "a", "body": "misnamed"}, {"to": "a@example.com", "body": "misnamed"}} {
		result := send(t, c, "refused", mail(f))
		says(t, result.Reason, "is not a valid mail")
		equal(t, "parks", result.Park && result.Answer == nil, true)
	}
	for status, all := range map[int][]fields{
		553: {{"to": "a"}, {"to": "a@example..com"}, {"to": "a@example.com\r\nBcc: b@example.com"}, {"to": "a@example.com", "cc": "b@"}, {"to": "none:;"}, {"to": "zoë@example.com"}},
		452: {{"to": strings.Repeat("a@example.com, ", 120) + "b@example.com"}},
	} {
		for _, f := range all {
			result := send(t, c, "refused", mail(f))
			equal(t, result.Reason+" declines", !result.Park && result.Answer != nil && result.Answer.Status == status, true)
		}
	}
	equal(t, "mails", len(box.Mails(t)), 0)

	text := "Grüße\r\n.\r\n--=_part\r\n" + strings.Repeat("long", 500)
	for i, subject := range []string{"Your order", "x\r\nBcc: b@example.com", "=?utf-8?q?as_typed?=", strings.Repeat("東京 😀", 200), strings.Repeat("x", 2000)} {
		e := mail(fields{"to": `"Zoë, Ms" <a@example.com>`, "cc": "c@example.com", "subject": subject, "text": text, "html": "<p>"})
		send(t, c, "taken", e)
		equal(t, "mail", box.Mails(t)[i], servers.Mail{
			Recipients: []string{"a@example.com", "c@example.com"},
			Parts:      fields{"text/plain": text, "text/html": "<p>"},
			Headers: fields{
				"Message-ID": "<" + e.ID + "@example.com>", "Date": "Fri, 02 Jan 2026 03:04:05 +0000",
				"From": "Café <shop@example.com>", "To": "Zoë, Ms <a@example.com>", "Cc": "<c@example.com>",
				"Subject":      strings.ReplaceAll(subject, "\r\n", " "),
				"MIME-Version": "1.0", "Content-Type": `multipart/alternative; boundary="=_part"`,
			},
		})
	}

	plain := open(t, "mail", `{"server": "`+servers.SMTP(t, "").Addr+`", "from": "shop@example.com"}`, nil)
	says(t, plain.Check(within(t)), "does not offer STARTTLS")
}
