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
		got := "something else"
		switch r := failure(&textproto.Error{Code: code, Msg: c.reply[4:]}, c.at); {
		case r.Outcome == connectors.Trouble:
			got = "retried"
		case r.Outcome == connectors.Refused && r.Answer != nil && !r.Park:
			got = "declined"
		case r.Outcome == connectors.Refused && r.Answer == nil && r.Park && r.Setup:
			got = "parked"
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.reply, got, c.want)
		}
	}
}
