"""ID generators."""

from .._measuring import TimedCall
from . import _bridge
from ._handle import Handle


class IdGenerator(Handle):
    """A handle to a generator of IDs that are unique across the cluster, such as order numbers.

    Get a handle with `Client.ids`. No two calls return the same ID, even after the cluster is restored from a
    backup. The IDs that one client gets from a generator increase, but they have gaps.

    IDs can exceed 2^53, so you should encode them as strings in JSON that JavaScript will read.
    """

    async def next_id(self) -> int:
        """Returns a new ID, which fits in a 64-bit integer.

        The client reserves IDs in blocks, so only one call in 4,096 contacts the cluster. A forked child
        reserves its own blocks. An ID changes no data, so you can also get one inside a transaction's block.
        """
        with TimedCall("ids"):
            return await _bridge.run(self._link.local.ids.next_id(self.path))
