"""Maps keys to numbered shards, in the way that Rust's `Layout::shard_of` specifies."""

_MASK = 2**64 - 1


def shard_of(key: bytes, count: int) -> int:
    """Returns the jump consistent hash of the key's 64-bit FNV-1a hash."""
    state = 0xCBF2_9CE4_8422_2325
    for byte in key:
        state = (state ^ byte) * 0x100_0000_01B3 & _MASK
    shard = following = 0
    while following < count:
        shard = following
        state = (state * 2_862_933_555_777_941_757 + 1) & _MASK
        following = int((shard + 1) * (2.0**31 / ((state >> 33) + 1)))
    return shard
