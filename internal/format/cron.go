package format

// CronForms is the first format whose timers may use 7 for Sunday, full names, L and # in Cron.
const CronForms uint32 = 5
