package mail

import (
	"net/textproto"
	"strconv"
	"testing"

	"writ/connectors"
)

func TestOnlyTheRecipientOrTheSizeDeclines(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		at          stage
		reply, want string
	}{
		{atRecipient, "550 5.1.1 The email account that you tried to reach does not exist", "declined"},
		{atRecipient, "550 5.1.1 <a@example.com>: Recipient address rejected: User unknown in relay recipient table", "declined"},
		{atRecipient, "552 5.2.2 The recipient's quota is exceeded", "declined"},
		{atRecipient, "550 no such user", "declined"},
		{atRecipient, "550 <sender@quota.example> mailbox unavailable", "declined"},
		{atRecipient, "550 User is over quota", "declined"},
		{afterData, "552 5.3.4 Message size exceeds fixed limit", "declined"},
		{afterData, "552 Too much mail data", "declined"},
		{atData, "550 5.4.5 Daily user sending limit exceeded", "retried"},
		{atRecipient, "550 5.4.5 Later", "retried"},
		{atRecipient, "550 User has exceeded its daily sending quota", "retried"},
		{afterData, "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException", "retried"},
		{atRecipient, "452 mailbox full", "retried"},
		{atRecipient, "530 5.7.0 Authentication required", "retried"},
		{afterData, "554 Message rejected: Email address is not verified", "parked"},
		{afterData, "554 5.2.252 SendAsDenied", "parked"},
		{afterData, "550 5.7.1 This message is likely spam", "parked"},
		{atRecipient, "554 5.7.1 <a@example.com>: Relay access denied", "parked"},
		{atRecipient, "550 5.1.0 <shop@example.com>: Sender address rejected", "parked"},
		{atRecipient, "553 Sender address rejected: not owned by user", "parked"},
		{atRecipient, "550 relay not permitted", "parked"},
		{atRecipient, "550 Administrative prohibition", "parked"},
	} {
		code, _ := strconv.Atoi(c.reply[:3])
		if got := verdict(failure(&textproto.Error{Code: code, Msg: c.reply[4:]}, c.at)); got != c.want {
			t.Errorf("%s: %s, want %s", c.reply, got, c.want)
		}
	}
}

func TestBadAddressesOfTheEventDecline(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		accepted                int
		reply, ofEvent, ofSetup string
	}{
		{0, "501 Syntax error in parameters", "declined", "parked"},
		{0, "501 5.5.4 Invalid Address", "declined", "parked"},
		{0, "504 5.5.2 <a@b>: Recipient address rejected: need fully-qualified address", "declined", "parked"},
		{0, "553 5.6.7 Non-ASCII addresses not permitted for that recipient", "declined", "parked"},
		{50, "452 4.5.3 Error: too many recipients", "declined", "parked"},
		{50, "550 5.5.3 Too many recipients", "declined", "parked"},
		{100, "452 Requested action not taken", "declined", "parked"},
		{0, "504 5.5.2 <shop>: Helo command rejected: need fully-qualified hostname", "parked", "parked"},
		{0, "501 5.1.7 Bad sender address syntax", "parked", "parked"},
		{0, "553 sorry, relaying is denied", "parked", "parked"},
		{0, "553 sorry, that domain isn't in my list of allowed rcpthosts (#5.7.1)", "parked", "parked"},
		{1, "450 4.7.1 Error: too many recipients from 192.0.2.1", "retried", "retried"}, // Postfix's rate limit
		{1, "452 4.7.0 Too many recipients, slow down", "retried", "retried"},
		{0, "452 4.5.3 Too many recipients", "retried", "retried"},
		{5, "452 4.5.3 Too many recipients received this hour", "retried", "retried"},
		{100, "452 4.2.2 Mailbox full", "retried", "retried"},
		{100, "450 4.2.0 Greylisted", "retried", "retried"},
		{3, "452 Requested action not taken", "retried", "retried"},
	} {
		code, _ := strconv.Atoi(c.reply[:3])
		for fromEvent, want := range map[bool]string{true: c.ofEvent, false: c.ofSetup} {
			if got := verdict(recipientFailure(&textproto.Error{Code: code, Msg: c.reply[4:]}, c.accepted, fromEvent)); got != want {
				t.Errorf("%s, from the event: %t: %s, want %s", c.reply, fromEvent, got, want)
			}
		}
	}
}

func verdict(r connectors.Result) string {
	switch {
	case r.Outcome == connectors.Trouble:
		return "retried"
	case r.Outcome == connectors.Refused && r.Answer != nil && !r.Park:
		return "declined"
	case r.Outcome == connectors.Refused && r.Answer == nil && r.Park && r.Setup:
		return "parked"
	}
	return "something else"
}
