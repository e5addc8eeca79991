package schema

import nodev1 "writ/proto/writ/node/v1"

// Findings converts changes for a response of CheckApp.
func Findings(changes []Change) (findings []*nodev1.CheckAppResponse_Finding) {
	for _, c := range changes {
		findings = append(findings, &nodev1.CheckAppResponse_Finding{
			Breaks: c.Breaks, Subject: c.Subject, Text: c.Text, NameTaken: c.NameTaken,
			Affects: &nodev1.CheckAppResponse_Amount{
				Timers: c.Timers, Events: c.Events, States: c.States, Tables: c.Tables, JournalEntries: c.JournalEntries, Jobs: c.Jobs, Sagas: c.Sagas,
			},
		})
	}
	return findings
}

// Changes is the inverse of [Findings].
func Changes(findings []*nodev1.CheckAppResponse_Finding) []Change {
	changes := make([]Change, len(findings))
	for i, f := range findings {
		n := f.GetAffects()
		changes[i] = Change{
			Breaks: f.GetBreaks(), Subject: f.GetSubject(), Text: f.GetText(), NameTaken: f.GetNameTaken(),
			Timers: n.GetTimers(), Events: n.GetEvents(), States: n.GetStates(), Tables: n.GetTables(),
			JournalEntries: n.GetJournalEntries(), Jobs: n.GetJobs(), Sagas: n.GetSagas(),
		}
	}
	return changes
}
