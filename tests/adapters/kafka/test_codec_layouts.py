import pytest

from raftmon.adapters.kafka.codec_layouts import Batch, FieldReader, records_in

RECORD = b"\x00\x00\x00\x02k\x02v\x00"  # attributes, time, offset, key, value, no headers
ENDLESS = Batch(base=7, end=8, epoch=1, attributes=0, records=2**31 - 1, raw=b"")


def test_a_record_whose_size_points_back_is_not_read_again_and_again():
    assert next(records_in(FieldReader(b"\x10" + RECORD, 0), ENDLESS)) == (7, b"k", b"v")
    with pytest.raises(ValueError, match="longer than its size"):
        next(records_in(FieldReader(b"\x01" + RECORD, 0), ENDLESS))
