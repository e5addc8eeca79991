package mail

import (
	"errors"
	"net/textproto"
	"regexp"
	"slices"

	"writ/connectors"
)

// These patterns classify a server's 5xx reply, because the same reply code can mean an unknown recipient, an
// unverified sender or an exhausted quota. The enhanced status code (RFC 3463) tells these cases apart. If
// the reply has none, its text is the only clue.
var (
	enhancedCode  = regexp.MustCompile(`^#?(5\.\d{1,3}\.\d{1,3})\b`)
	quotedAddress = regexp.MustCompile(`\S+@\S+`)
	recipientText = regexp.MustCompile(`(?i)\b(user|mailbox|recipient|account|address)\b`)
	setupText     = regexp.MustCompile(`(?i)sender|\bfrom\b|relay|auth|verif|spam|block|polic|denied|permit|sandbox|\bip\b`)
	quotaText     = regexp.MustCompile(`(?i)quota|\brate\b|too many (messages|mails|emails)|(sending|daily|hourly|message) limit`)
	fullText      = regexp.MustCompile(`(?i)mailbox (is )?full|over quota`)
)

// stage is the part of an SMTP transaction that a reply answers.
type stage int

const (
	atRecipient stage = iota
	atData
	afterData // the server may have accepted the mail
)

// failure converts an SMTP error into a result. The result blames this particular mail only if the server has
// permanently refused a recipient or the mail's size. Any other refusal counts as transient, or as a
// misconfiguration of the sink.
func failure(err error, at stage) connectors.Result {
	reply, replied := errors.AsType[*textproto.Error](err)
	if !replied || reply.Code < 400 {
		if at == afterData {
			return connectors.Unknown.Because("%v", err)
		}
		return connectors.Trouble.Because("%v", err)
	}
	var code string
	if match := enhancedCode.FindStringSubmatch(reply.Msg); match != nil && match[1] != "5.0.0" && match[1] != "5.5.0" { // these two codes are too generic
		code = match[1]
	}
	text := quotedAddress.ReplaceAllString(reply.Msg, "")
	quota := code == "5.4.5" || quotaText.MatchString(text) && (at != atRecipient || !fullText.MatchString(text) && code != "5.2.2")
	result := connectors.Refused.Because("%v", err)
	switch {
	case reply.Code < 500, reply.Code == 530, quota: // 530 asks for a login
		result.Outcome, result.Throttled = connectors.Trouble, quota
	case code == "5.2.3", code == "5.3.4", code == "" && reply.Code == 552, at == atRecipient && aboutRecipient(code, text):
		result.Answer = &connectors.Answer{Status: reply.Code, Body: []byte(reply.Msg)}
	default:
		return result.Misconfigured()
	}
	return result
}

func aboutRecipient(code, text string) bool {
	if code == "" {
		return recipientText.MatchString(text) && !setupText.MatchString(text)
	}
	return slices.Contains([]string{"5.1.1", "5.1.2", "5.1.3", "5.1.4", "5.1.6", "5.1.10", "5.2.1", "5.2.2"}, code)
}
