package problem

import writv1 "writ/proto/writ/v1"

// These are the codes of problems. Scripts and dashboards refer to them, so they must not change.
const (
	NodeDown           = "node_down"
	NodeSlow           = "node_slow"
	MetaUnavailable    = "meta_unavailable"
	NodesDisconnected  = "nodes_disconnected"
	ZonesAtRisk        = "zones_at_risk"
	SeedsStale         = "seeds_stale"
	NameConflict       = "name_conflict"
	HistoryForked      = "history_forked"
	CommandsMayBeLost  = "commands_may_be_lost"
	MixedBuilds        = "mixed_builds"
	ClockWrong         = "clock_wrong"
	KindsIncompatible  = "kinds_incompatible"
	ContractDiffers    = "contract_differs"
	WindowTooShort     = "window_too_short"
	DiskFull           = "disk_full"
	DiskCapNear        = "disk_cap_near"
	DiskCapReached     = "disk_cap_reached"
	MemoryCapReached   = "memory_cap_reached"
	KeysNeedAttention  = "keys_need_attention"
	IssuerKeysStale    = "issuer_keys_stale"
	CredentialsExposed = "credentials_exposed"
	CertificateExpiry  = "certificate_expiry"
	ShardNoLeader      = "shard_no_leader"
	ShardDegraded      = "shard_degraded"
	ReplicaBehind      = "replica_behind"
	ReplicaFailed      = "replica_failed"
	UpkeepBlocked      = "upkeep_blocked"
	SplitStuck         = "split_stuck"
	AuditFinding       = "audit_finding"
	CommandsRefused    = "commands_refused"
	NodeOverloaded     = "node_overloaded"
	CommitsSlow        = "commits_slow"
	EntityBusy         = "entity_busy"
	WorkersBusy        = "workers_busy"
	HandlersFailing    = "handlers_failing"
	HandlersHung       = "handlers_hung"
	HandlerCrashed     = "handler_crashed"
	EventsDelayed      = "events_delayed"
	LanesParked        = "lanes_parked"
	LanesPaused        = "lanes_paused"
	CallsUnknown       = "calls_unknown"
	FunctionsHung      = "functions_hung"
	ReplyContradicts   = "reply_contradicts"
	DestinationPaused  = "destination_paused"
	RestorePaused      = "restore_paused"
	TimersParked       = "timers_parked"
	TimersLate         = "timers_late"
	TimersAhead        = "timers_ahead"
	TimersRejected     = "timers_rejected"
	TimersHeld         = "timers_held"
	SagasStuck         = "sagas_stuck"
	SagasOverdue       = "sagas_overdue"
	SagasRefused       = "sagas_refused"
	SagasHeld          = "sagas_held"
	SinkNotReady       = "sink_not_ready"
	SinkFailing        = "sink_failing"
	ReceiversFailing   = "receivers_failing"
	SinkPaused         = "sink_paused"
	SourceFailing      = "source_failing"
	SourceStopped      = "source_stopped"
	SourcePaused       = "source_paused"
	SourceLagging      = "source_lagging"
	SourceRecords      = "source_records"
	WebhooksRefused    = "webhooks_refused"
	AppNoWorkers       = "app_no_workers"
	AppNotLoaded       = "app_not_loaded"
	LimitReached       = "limit_reached"
	JobStalled         = "job_stalled"
	TaskFailing        = "task_failing"
	CleanupBehind      = "cleanup_behind"
	ReadModelFailing   = "read_model_failing"
	BackupOld          = "backup_old"
	BackupLogBehind    = "backup_log_behind"
)

const (
	info     = writv1.Problem_INFO
	warning  = writv1.Problem_WARNING
	critical = writv1.Problem_CRITICAL
)

// audience says who may read a problem's message.
type audience int

const (
	public  audience = iota // the message names only nodes, shards, kinds and settings
	private                 // the message may quote customers' data
)

// class holds what all problems with one code have in common.
type class struct {
	severity writv1.Problem_Severity
	// topic begins the problem's line in "writ cluster status".
	topic string
	// entry is the anchor in the runbook.
	entry    string
	audience audience
	// title has placeholders for the fields of the subject. "{n lane}" stands for a count of lanes.
	title string
}

var catalog = map[string]class{ //nolint:gochecknoglobals // a constant table
	NodeDown:           {critical, "node", "writnodedown", public, "Node {node} does not answer"},
	NodeSlow:           {warning, "node", "writnodeslow", public, "Node {node} is slow"},
	MetaUnavailable:    {critical, "cluster", "writmajoritydown", public, "Node {node} cannot reach the meta group"},
	NodesDisconnected:  {warning, "network", "writdegradedforlong", public, "Node {node} cannot reach other nodes directly"},
	ZonesAtRisk:        {warning, "zones", "writzoneatrisk", public, "Losing one zone could stop shards"},
	SeedsStale:         {warning, "seeds", "writseedsstale", public, "Node {node} would not find its cluster after a restart of all nodes"},
	NameConflict:       {warning, "node", "writcopyrunning", public, "Two processes have the name {node}"},
	HistoryForked:      {warning, "node", "writcopyrunning", public, "Node {node} has met a node with another history"},
	CommandsMayBeLost:  {critical, "data", "writcommandsmaybelost", public, "Acknowledged commands may be lost"},
	MixedBuilds:        {info, "builds", "mixed_builds", public, "The nodes run different builds"},
	ClockWrong:         {critical, "clock", "writclockwrong", public, "The clock of {node} is wrong"},
	KindsIncompatible:  {critical, "kinds", "writnoderefuseskinds", public, "Node {node} refuses to serve"},
	ContractDiffers:    {warning, "contract", "writdegradedforlong", public, "The settings of {node} differ from the contract"},
	WindowTooShort:     {critical, "contract", "writwindowshrunk", public, "The keys of {kind} are forgotten too early"},
	DiskFull:           {critical, "disk", "writdisknearlyfull", public, "The disk of {node} is nearly full"},
	DiskCapNear:        {warning, "disk", "writcapnear", public, "Node {node} is near its disk cap"},
	DiskCapReached:     {critical, "disk", "writcapnear", public, "Node {node} has reached its disk cap"},
	MemoryCapReached:   {critical, "memory", "writcapnear", public, "Node {node} has reached its memory cap"},
	KeysNeedAttention:  {warning, "security", "writhalfchanged", public, "Keys, tokens or certificates need attention"},
	IssuerKeysStale:    {warning, "security", "writissuerkeysstale", public, "Node {node} cannot refresh the keys of an identity provider"},
	CredentialsExposed: {warning, "security", "writcredentialsexposed", public, "A sink or source sends credentials without verified TLS"},
	CertificateExpiry:  {warning, "security", "writcertificateexpires", public, "A certificate of {node} expires soon"},
	ShardNoLeader:      {critical, "shards", "writshardwithoutleader", public, "{n shard} down"},
	ShardDegraded:      {warning, "shards", "writdegradedforlong", public, "{n shard} degraded"},
	ReplicaBehind:      {warning, "replication", "writreplicabehind", public, "{n replica} on {node} behind"},
	ReplicaFailed:      {critical, "storage", "writdegradedforlong", public, "{n replica} on {node} out of service"},
	UpkeepBlocked:      {warning, "storage", "writupkeepblocked", public, "{n replica} on {node} cannot be merged, converted or copied"},
	SplitStuck:         {warning, "splits", "writsplitstuck", public, "{n split} stuck"},
	AuditFinding:       {critical, "audit", "writphantomeffect", private, "The audit has found an inconsistency in {n shard}"},
	CommandsRefused:    {warning, "commands", "commands_refused", private, "Node {node} refuses calls"},
	NodeOverloaded:     {warning, "commands", "writnodeoverloaded", public, "Node {node} is overloaded"},
	CommitsSlow:        {warning, "commands", "writcommitslow", public, "Commits on {node} are slow"},
	EntityBusy:         {warning, "entities", "writentitybusy", private, "Entities of kind {kind} cannot keep up"},
	WorkersBusy:        {warning, "workers", "writworkersbusy", public, "The workers of app {app} cannot keep up"},
	HandlersFailing:    {warning, "handlers", "writhandlersfailing", private, "Handlers of kind {kind} keep failing"},
	HandlersHung:       {critical, "handlers", "writhandlershung", private, "Handlers of kind {kind} hang"},
	HandlerCrashed:     {warning, "crashes", "handler_crashed", private, "Nodes crashed while handlers were running"},
	EventsDelayed:      {warning, "events", "writoutboxold", private, "{n lane} to {lane} delayed"},
	LanesParked:        {critical, "events", "writlaneparked", private, "{n lane} to {lane} parked"},
	LanesPaused:        {warning, "events", "lanes_paused", private, "{n lane} to {lane} paused"},
	CallsUnknown:       {critical, "events", "writsinkcallunknown", private, "{n call} to {lane} of unknown outcome"},
	FunctionsHung:      {warning, "sinks", "writsinkfunctionshung", private, "Functions of sink {sink} run long after their timeout"},
	ReplyContradicts:   {warning, "sinks", "writsinkreplycontradicts", private, "Late replies of sink {sink} contradict a verdict"},
	DestinationPaused:  {warning, "events", "lanes_paused", private, "Events to {lane} are paused"},
	RestorePaused:      {critical, "events", "writtimersheld", public, "All events are paused after a restore"},
	TimersParked:       {critical, "timers", "writtimersparked", private, "{n timer} parked"},
	TimersLate:         {warning, "timers", "writtimerslate", private, "{n timer} late"},
	TimersAhead:        {warning, "timers", "writtimersahead", private, "{n timer} too far ahead"},
	TimersRejected:     {warning, "timers", "writtimersrejected", private, "{n timer} rejected"},
	TimersHeld:         {warning, "timers", "writtimersheld", public, "Timers are held after a restore"},
	SagasStuck:         {critical, "sagas", "writsagastuck", private, "{n saga} of kind {kind} stuck"},
	SagasOverdue:       {warning, "sagas", "writsagaoverdue", private, "{n saga} of kind {kind} past the deadline"},
	SagasRefused:       {warning, "sagas", "writsagasrefused", public, "New sagas of kind {kind} are refused"},
	SagasHeld:          {critical, "sagas", "writsagasheld", private, "{n saga} of kind {kind} held after a restore"},
	SinkNotReady:       {critical, "sinks", "writsinknotready", private, "The sink {sink} is not ready"},
	SinkFailing:        {critical, "sinks", "writsinkfailing", private, "The sink {sink} is failing"},
	ReceiversFailing:   {warning, "sinks", "writsinkfailing", private, "Receivers of sink {sink} are failing"},
	SinkPaused:         {warning, "sinks", "writsinkpaused", public, "Sink {sink} is paused"},
	SourceFailing:      {critical, "sources", "writsourcefailing", private, "The source {source} is not ready"},
	SourceStopped:      {critical, "sources", "writsourcestopped", private, "The source {source} has stopped"},
	SourcePaused:       {warning, "sources", "lanes_paused", public, "Source {source} is paused"},
	SourceLagging:      {warning, "sources", "writsourcelagging", public, "The source {source} is behind"},
	SourceRecords:      {warning, "sources", "writsourceproblems", public, "The source {source} has records that had no effect"},
	WebhooksRefused:    {warning, "sources", "writwebhooksrefused", public, "The source {source} refuses webhooks on {node}"},
	AppNoWorkers:       {critical, "workers", "writworkersunavailable", public, "App {app} has no worker on {node}"},
	AppNotLoaded:       {critical, "workers", "app_not_loaded", public, "Node {node} cannot load app {app}"},
	LimitReached:       {warning, "limits", "writlimitreached", public, "A limit of the cluster is reached"},
	JobStalled:         {warning, "jobs", "writjobstuck", private, "Job {job} makes no progress"},
	TaskFailing:        {warning, "background", "writtaskfailing", public, "Background work on {node} keeps failing"},
	CleanupBehind:      {warning, "background", "writcleanupbehind", public, "Cleanup on {node} keeps falling behind"},
	ReadModelFailing:   {warning, "projections", "writprojectionfailing", public, "The read model or journal of {kind} needs attention"},
	BackupOld:          {critical, "backups", "writbackupold", public, "The last backup is too old"},
	BackupLogBehind:    {critical, "backups", "writbackuplogbehind", public, "The log is not being archived"},
}
