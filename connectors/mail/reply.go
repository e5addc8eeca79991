package mail

import (
	"errors"
	"net/textproto"
	"regexp"
	"slices"
	"strings"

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
	// hostText matches a refusal of the greeting or of relaying, to which some servers give the code of a syntax error.
	hostText    = regexp.MustCompile(`(?i)\b(helo|ehlo|hostname|client host|rcpthosts|5\.7\.1)\b`)
	tooManyText = regexp.MustCompile(`(?i)^#?[45]\.5\.3\b|too many (recipients|rcpt)|recipients? limit|maximum (number of )?recipients`)
	storageText = regexp.MustCompile(`(?i)^#?4\.[23]\.|full|quota`)
	// passingText matches a limit for a time or a session, which passes, unlike one for a mail.
	passingText = regexp.MustCompile(`(?i)^#?4\.7\.|\b(second|minute|hour|day|daily|today|session|connection|rate)|gr[ae]ylist`)
)

// These reply codes of RFC 5321 concern a mail's addresses.
const (
	tooManyRecipients = 452
	badMailboxName    = 553
)

// leastRecipientLimit is how many recipients every server must accept, by RFC 5321, 4.5.3.1.8.
const leastRecipientLimit = 100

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
	code, text := clues(reply)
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

// clues returns a reply's enhanced status code, unless that is too generic, and its text without addresses.
func clues(reply *textproto.Error) (code, text string) {
	if match := enhancedCode.FindStringSubmatch(reply.Msg); match != nil && match[1] != "5.0.0" && match[1] != "5.5.0" {
		code = match[1]
	}
	return code, quotedAddress.ReplaceAllString(reply.Msg, "")
}

// recipientFailure is like [failure], for the refusal of a recipient after the server has accepted some others. A
// malformed address or too long a list declines the mail if the event has supplied it, and otherwise is a wrong setup.
func recipientFailure(err error, accepted int, fromEvent bool) connectors.Result {
	result := failure(err, atRecipient)
	reply, replied := errors.AsType[*textproto.Error](err)
	if !replied || result.Answer != nil || result.Throttled || !isMalformed(reply) && !isTooMany(reply, accepted) {
		return result
	}
	result = connectors.Refused.Because("%v", err)
	if !fromEvent {
		return result.Misconfigured()
	}
	result.Answer = &connectors.Answer{Status: reply.Code, Body: []byte(reply.Msg)}
	return result
}

// isMalformed reports whether a server refuses the syntax or the characters of a recipient's address.
func isMalformed(reply *textproto.Error) bool {
	code, text := clues(reply)
	if code == "5.6.7" {
		return !strings.Contains(strings.ToLower(text), "sender")
	}
	syntax := slices.Contains([]int{500, 501, 504, badMailboxName}, reply.Code) && slices.Contains([]string{"", "5.1.0", "5.5.2", "5.5.4"}, code)
	return syntax && !setupText.MatchString(text) && !hostText.MatchString(text)
}

// isTooMany reports whether a server takes no further recipient for one mail.
func isTooMany(reply *textproto.Error, accepted int) bool {
	_, text := clues(reply)
	temporary := reply.Code < 500 && reply.Code != tooManyRecipients && !strings.Contains(text, "4.5.3")
	if accepted == 0 || temporary || passingText.MatchString(text) {
		return false
	}
	return tooManyText.MatchString(text) || reply.Code == tooManyRecipients && accepted >= leastRecipientLimit && !storageText.MatchString(text)
}

// declineAddress declines a mail that was not offered to the server, with the reply that a server would give.
func declineAddress(why error) connectors.Result {
	result := connectors.Refused.Because("not sent: %v", why)
	result.Answer = &connectors.Answer{Status: badMailboxName, Body: []byte(result.Reason)}
	return result
}

func aboutRecipient(code, text string) bool {
	if code == "" {
		return recipientText.MatchString(text) && !setupText.MatchString(text)
	}
	return slices.Contains([]string{"5.1.1", "5.1.2", "5.1.3", "5.1.4", "5.1.6", "5.1.10", "5.2.1", "5.2.2"}, code)
}
