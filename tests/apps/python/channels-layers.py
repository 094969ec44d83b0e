"""Notifications: both channel layers of Django Channels. A group's message reaches a member on another node."""
import asyncio

from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

from harness import ID, OTHER_URL, URL, done


async def main():
    for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
        sender, receiver = (kind(hosts=[url], prefix=ID) for url in (URL, OTHER_URL))
        channel = await receiver.new_channel()
        await receiver.group_add("room", channel)
        received = asyncio.create_task(receiver.receive(channel))
        while not received.done():  # group_add() does not wait for its subscription
            await sender.group_send("room", {"type": "chat", "text": "hello"})
            await asyncio.wait([received], timeout=0.2)
        assert received.result() == {"type": "chat", "text": "hello"}, kind.__name__
        await receiver.group_discard("room", channel)
        await sender.flush()
    done()


asyncio.run(main())
