// Makes the switches available to the edits of the write-ahead log.
package wal

import "raftmon-build/seeded"

var bug = seeded.Bug
