// Package backfill migrates the records that older releases stored. It adds the numbers and index entries that they did not write.
// Each file is named after the feature level from which its migration is no longer needed for new records.
package backfill
