// Package legacy groups the layouts of the shard files of formats 1 to 8, which change B-trees in place. A store
// keeps writing such a file while its cluster can be rolled back, and then converts it by a compaction.
//
//	plain     formats 1 to 3: one bbolt pair for each record
//	packed    formats 4 to 8: checksummed blocks (block), and indexes of idempotency keys (keyindex)
//	inplace   what the two share: transactions and savepoints
//
// # The packed layout
//
// bbolt has no checksums on data pages, and one pair for each record leaves many pages half empty. So:
//
//   - A bbolt value is a block of up to 768 bytes. It holds all records of a key range, with keys stored as
//     differences from their neighbors, and one CRC-32C. The ranges leave no gaps, so a verified block also proves
//     that a record does not exist. A checksum per record could not prove that, and a missing record is what would
//     let a command run twice.
//   - Outcomes are appended to their key generation in compressed blocks of 16 KiB.
//   - Each flush adds a sorted index of (key hash, block) entries, 12 bytes each, with two Ribbon filters. The second
//     one stays in the file, and rules out nearly all false matches of the first with one page read. Four indexes of
//     similar size are merged, up to 2 million entries. A hash match is always confirmed against the whole key.
//   - Values above 2 KiB are stored in chunks of 992 bytes, from format 5 on, so that a small write never rewrites a
//     large neighbor. The block holds a reference with the pair's hash.
//   - A flush frees nothing large, from format 5 on. The store deletes old chunks and expired generations in small
//     transactions between flushes, because bbolt reads every page that it frees.
//   - A flush commits whenever its pages reach a limit that follows from the memory budget. The first of several
//     transactions stores a savepoint: bbolt's description of the file before the flush. A read transaction keeps the
//     old pages from being reused, and the last transaction deletes the savepoint. After a crash, opening the file
//     returns to the savepoint, and the log is replayed. Files of formats 1 to 3 are written that way too.
//
// The costs are these:
//
//   - Each record costs a few random page reads and writes once the file outgrows the page cache.
//   - A scrub reads one bbolt snapshot, so flushes cannot reuse any pages while it runs.
//   - Opening a file reads its branch pages one after the other, and the leaf before each run of free pages.
//   - Garbage counts as content until it is deleted.
//   - bbolt remembers each rewritten page on the heap, so the store reopens the file when they would take a tenth of
//     the memory budget.
package legacy
