package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"writ/base/disk"
)

// diskCollector exports the counters of the block devices that hold a data directory.
type diskCollector struct {
	dir                     string
	operations, bytes, busy *prometheus.Desc
}

func newDiskCollector(dir string) diskCollector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return diskCollector{
		dir: dir,
		operations: desc("writ_disk_operations_total", "Operations of a block device that holds the log or the shard files, by direction: read or write. "+
			"Includes those of other processes. Missing if the file system has no single device.", "device", "direction"),
		bytes: desc("writ_disk_transferred_bytes_total", "Bytes of the operations in writ_disk_operations_total.", "device", "direction"),
		busy:  desc("writ_disk_busy_seconds_total", "Time in which a device of writ_disk_operations_total had an operation in flight.", "device"),
	}
}

// Describe implements prometheus.Collector.
func (c diskCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.operations
	out <- c.bytes
	out <- c.busy
}

// Collect implements prometheus.Collector.
func (c diskCollector) Collect(out chan<- prometheus.Metric) {
	count := func(desc *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, value, labels...)
	}
	for _, d := range disk.Devices(c.dir) {
		count(c.operations, float64(d.Reads), d.Device, "read")
		count(c.operations, float64(d.Writes), d.Device, "write")
		count(c.bytes, float64(d.BytesRead), d.Device, "read")
		count(c.bytes, float64(d.BytesWritten), d.Device, "write")
		count(c.busy, d.Busy.Seconds(), d.Device)
	}
}
