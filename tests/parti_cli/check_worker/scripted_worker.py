"""A worker on plain gRPC that makes the mistakes, and has the habits, that its arguments name.

Without arguments it is correct, runs a partition's messages in order, and has all optional
features. It accepts the payloads "", "slow" and "stream". `cases.py` lists the names. A reply
counts the messages of its key, in the folder that the variable COUNTERS names.
"""

import asyncio
import os
import signal
import sys
import time
from pathlib import Path

import grpc

from parti_common.clocks import lease_clock_ms
from parti_proto import app_pb2 as pb
from parti_proto import errors_pb2 as errors

SCRIPT = frozenset(sys.argv[1:])
SLOW_S = 0.6
WINDOW_BYTES = 64 << 10
LAG_S = 0.3 if "sluggish" in SCRIPT else 0.0
tasks = set()
unreleased = []  # the epochs of all streams
fences, caches = {}, {}


def does(name):
    return name in SCRIPT


def spawn(work):
    task = asyncio.ensure_future(work)
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    return task


def clock_ms():
    return lease_clock_ms() + (5_000_000 if does("has-its-own-clock") else 0)


def error(reason, executed=errors.EXECUTED_NO):
    return errors.ErrorDetail(reason=reason, executed=executed, message="as scripted")


def count(message):
    if "COUNTERS" not in os.environ or (message.payload and does("counts-only-quick-messages")):
        return b"ok"
    file, order = Path(os.environ["COUNTERS"], f"key-{message.key.hex()}"), message.epoch.order
    cache = caches.setdefault(order.partition, {})
    if file not in cache:
        cache[file] = int(file.read_text()) if file.exists() else 0
    cache[file] += 1
    if not does("saves-only-at-revoke"):
        file.write_text(str(cache[file]))
    return b"%d" % cache[file] + (b" in %d" % order.epoch if does("replies-its-epoch") else b"")


def unload(partition, ending):
    if ending == "revoke" and does("saves-only-at-revoke"):
        for file, number in caches.get(partition, {}).items():
            file.write_text(str(number))
    if not does(f"keeps-its-cache-after-{ending}"):
        caches.pop(partition, None)


class Epoch:
    def __init__(self, stream, order):
        self.stream, self.order = stream, order
        self.name = {"partition": order.partition, "epoch": order.epoch}
        self.queue, self.running = [], set()
        self.ending = ""
        self.is_loaded = False
        self.has_memory = not order.memory_follows
        is_hasty = does("loads-beside-its-last-epoch") or does("loads-beside-a-fenced-handler")
        related = set() if is_hasty else {order.partition}
        if not does("loads-beside-the-parent"):
            related |= {each.partition for each in order.ancestors}
        self.earlier = [
            each
            for each in unreleased
            if each.order.partition in related and each.order.partitions <= order.partitions
            if each.order.partition == order.partition or each.order.partitions < order.partitions
        ]
        unreleased.append(self)
        self.life = spawn(self.live())

    async def live(self):
        stream = self.stream
        await asyncio.gather(*(each.life for each in self.earlier))
        await asyncio.sleep(0.01 + LAG_S)
        await stream.until(lambda: self.has_memory or self.ending)
        if does("refuses-to-load") or (does("fails-first-loads") and self.order.epoch == 1):
            stream.write(released=[pb.Released(**self.name, error="the database is away")])
        else:
            self.is_loaded = True
            for each in self.order.ancestors:
                is_too_high = does("fences-its-parent-out")
                fences[each.partition] = self.order.epoch if is_too_high else each.epoch
            if not self.ending and not does("forgets-started"):
                stream.write(started=[pb.Started(**self.name)])
            await self.serve()
            await self.release()
        unreleased.remove(self)

    def may_start(self):
        stream = self.stream
        if does("ignores-the-lease") or does("refuses-without-a-lease"):
            return True
        if does("checks-the-lease-on-arrival") and self.queue[0].had_lease:
            return True
        return stream.has_lease() and not (does("sleeps-through-renewals") and self.queue[0].waits)

    async def serve(self):
        while True:
            await self.stream.until(lambda: self.ending or (self.queue and self.may_start()))
            goes_on = does("runs-held-messages-after-cancel") and self.ending == "cancel"
            goes_on |= does("finishes-its-queue-after-revoke") and self.ending == "revoke"
            goes_on &= self.stream.has_lease()
            goes_on |= does("drains-its-queue-without-a-lease") and self.ending == "revoke"
            if self.ending and not (goes_on and self.queue):
                return
            message = self.queue.pop(0)
            is_late = clock_ms() > message.deadline_ms and not does("ignores-timeouts")
            if is_late or (does("refuses-without-a-lease") and not self.stream.has_lease()):
                self.stream.answer(message, error(errors.REASON_DEADLINE_EXCEEDED))
                continue
            handler = spawn(self.handle(message))
            self.running.add(handler)
            handler.add_done_callback(self.running.discard)
            if not does("runs-all-at-once"):
                handler.add_done_callback(lambda _: self.stream.changed.set())
                await self.stream.until(lambda done=handler.done: done() or self.ending)

    async def release(self):
        stream, is_cancelled = self.stream, self.ending == "cancel"
        is_hasty = does(f"releases-early-after-{self.ending}") and self.running
        if is_hasty:
            stream.write(released=[pb.Released(**self.name)])
        if not does(f"unloads-early-after-{self.ending}"):
            await asyncio.gather(*self.running)
        unload(self.order.partition, self.ending)
        await asyncio.gather(*self.running)
        if does("releases-only-under-a-lease") and self.ending == "revoke":
            await stream.until(stream.has_lease)
        await asyncio.sleep(LAG_S)
        reason = (
            errors.REASON_NOT_OWNER if does("gives-back-wrongly") else errors.REASON_STALE_EPOCH
        )
        if self.ending != "revoke" or not does("drops-its-queue-at-revoke"):
            for message in self.queue:
                stream.answer(message, error(reason))
        if is_hasty or does(f"forgets-released-after-{self.ending}"):
            return
        pieces = [] if is_cancelled or does("is-minimal") else [(0, b"ab"), (2, b"cd")]
        for offset, data in pieces[: 1 if does("cuts-its-memory-short") else 2]:
            stream.write(memory=pb.MemoryPiece(**self.name, size_bytes=4, offset=offset, data=data))
        stream.write(released=[pb.Released(**self.name)])

    async def handle(self, message):
        stream, payload = self.stream, message.payload.strip()
        await asyncio.sleep(LAG_S)
        if payload == b"slow" and does("blocks-in-handlers"):
            await asyncio.sleep(0.02)
            time.sleep(SLOW_S)  # noqa: ASYNC251 - the mistake
        elif payload == b"slow":
            await asyncio.sleep(SLOW_S)
        elif payload == b"stream" and message.is_streamed and not does("is-minimal"):
            await self.stream_reply(message)
        elif payload not in (b"", b"stream"):
            self.fail(message)
            return
        is_revoked = payload == b"slow" and self.ending == "revoke"
        if is_revoked and does("gives-back-a-running-message"):
            count(message)
            stream.answer(message, error(errors.REASON_STALE_EPOCH))
        elif is_revoked and does("rolls-back-at-revoke"):
            stream.answer(message, error(errors.REASON_STALE_EPOCH))
        elif not (message.is_withdrawn and does("forgets-cancelled-streams")):
            is_fenced = self.ending == "cancel" and does("loads-beside-a-fenced-handler")
            is_fenced |= not self.ending and self.order.epoch < fences.get(self.order.partition, 0)
            failure = error(errors.REASON_HANDLER_FAILED, errors.EXECUTED_YES)
            stream.answer(message, failure if is_fenced else None)

    def fail(self, message):
        if does("crashes-on-a-bad-message"):
            print("panic: cannot parse the payload")  # noqa: T201
            os._exit(70)
        executed = errors.EXECUTED_NO if does("leaves-executed-unset") else errors.EXECUTED_YES
        if does("gives-failed-messages-back"):
            self.stream.answer(message, error(errors.REASON_STALE_EPOCH))
        elif not does("forgets-failed-messages"):
            self.stream.answer(message, error(errors.REASON_HANDLER_FAILED, executed))

    async def stream_reply(self, message):
        for _ in range(20):
            if not does("ignores-the-window"):
                await self.stream.until(lambda: message.window > 0 or message.is_withdrawn)
            if message.is_withdrawn:
                return
            message.window -= 8192 + 64
            self.stream.write(results={"chunks": {"id": [message.id], "payload": [bytes(8192)]}})


class Message:
    def __init__(self, id_, payload, *, is_streamed, had_lease):
        self.id, self.payload, self.is_streamed = id_, payload, is_streamed
        self.had_lease, self.waits = had_lease, not had_lease
        self.window, self.is_withdrawn = WINDOW_BYTES, False


class Stream:
    newest = None

    def __init__(self):
        self.outgoing, self.changed = asyncio.Queue(), asyncio.Event()
        self.epochs, self.messages = {}, {}
        self.lease_ms = self.offset_ms = self.asked_ms = 0
        self.is_welcomed = self.is_leaving = False

    async def until(self, condition):
        while not condition():
            self.changed.clear()
            await self.changed.wait()

    def has_lease(self):
        return clock_ms() < self.lease_ms

    def write(self, **parts):
        self.outgoing.put_nowait(pb.WorkerFrame(**parts).SerializeToString())

    def answer(self, message, detail=None):
        if does("is-silent-after-cancel") and message.epoch.ending == "cancel":
            return
        results = pb.Results(id=[message.id + (1000 if does("answers-other-ids") else 0)])
        results.payload.extend(
            [b"" if detail else count(message)] * (2 if does("writes-uneven-arrays") else 1)
        )
        if detail is not None:
            position = message.id if does("counts-errors-by-id") and message.payload else 0
            results.errors.add(position=position, detail=detail)
        body = pb.WorkerFrame(results=results).SerializeToString()
        if does("cuts-texts-inside-a-character") and message.payload:
            body = body.replace(b"as scripted", b"as scripte\xc3")
        if does("answers-on-the-next-stream") and message.epoch.ending == "lost":
            spawn(self.write_to_next(body))
        for _ in range(2 if does("answers-twice") else 1):
            self.outgoing.put_nowait(body)

    async def write_to_next(self, body):
        while Stream.newest is self:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        Stream.newest.outgoing.put_nowait(body)

    def hello(self):
        has_features = not does("is-minimal")
        credits_ = 1 if does("has-one-credit") else 16
        return pb.Hello(
            protocol_version=0 if does("omits-the-version") else 1,
            credits=credits_,
            partition_credits=min(credits_, 8),
            follows_splits=has_features,
            prepares=has_features,
            checks_health=has_features,
            memory_format="v1" if has_features else "",
        )

    async def frames(self):
        if not does("awaits-the-response-first"):
            self.asked_ms = clock_ms()
            await asyncio.sleep(LAG_S)
            yield pb.WorkerFrame(hello=self.hello()).SerializeToString()
        while True:
            yield await self.outgoing.get()

    async def serve(self, channel):
        """Return the reason of `closed`, or None if the stream ends without one."""
        attach = channel.stream_stream("/parti.v1.Worker/Attach")
        try:
            async for body in attach(self.frames()):
                frame = pb.SidecarFrame.FromString(body)
                if frame.closed:
                    return frame.closed_reason
                if does("abandons-its-first-stream") and Stream.newest is None:
                    Stream.newest = self
                    await asyncio.sleep(1.5)  # as after a pause
                    break
                self.apply(frame)
            else:
                if does("notices-only-errors"):
                    await asyncio.Event().wait()
        except grpc.aio.AioRpcError as failure:
            print("detached:", failure.details())  # noqa: T201
        finally:
            for epoch in self.epochs.values():
                epoch.ending = "lost"
            self.changed.set()
        return None

    def apply(self, frame):
        if frame.HasField("welcome"):
            self.welcomed(frame.welcome)
        if frame.HasField("lease"):
            self.renew(frame.lease)
        for order in frame.assign:
            if not (does("keeps-the-first-count") and order.partition >= self.partitions):
                self.epochs[order.partition, order.epoch] = Epoch(self, order)
        self.deliver(frame.deliver)
        for order in frame.cancel:
            self.cancel(order)
        for order in frame.revoke:
            self.revoke(self.epochs[order.partition, order.epoch])
        piece = frame.memory
        if frame.HasField("memory") and piece.offset + len(piece.data) == piece.size_bytes:
            self.epochs[piece.partition, piece.epoch].has_memory = True
        if frame.prepare and not does("forgets-prepared"):
            self.write(prepared=[order.partition for order in frame.prepare])
        self.changed.set()

    def renew(self, lease):
        if does("counts-the-lease-from-arrival"):
            self.offset_ms = clock_ms() - lease.written_boottime_ms
        self.lease_ms = max(self.lease_ms, lease.until_boottime_ms + self.offset_ms)

    def welcomed(self, welcome):
        Stream.newest, self.is_welcomed, self.partitions = self, True, welcome.partitions
        if does("has-its-own-clock"):
            self.offset_ms = self.asked_ms - welcome.boottime_ms - 1
        if welcome.health_every_ms:
            spawn(self.report_health(welcome.health_every_ms / 1000))

    async def report_health(self, every_s):
        self.write(health={"took_ms": 1})
        while not does("reports-health-once"):
            await asyncio.sleep(every_s)
            self.write(health={"took_ms": 1})

    def revoke(self, epoch):
        if self.is_leaving:
            os._exit(0)
        if epoch.is_loaded or not does("misses-revoke-while-loading"):
            epoch.ending = "revoke"

    def cancel(self, order):
        for (partition, number), epoch in self.epochs.items():
            is_named = number == order.epoch or does("cancels-by-partition")
            if partition == order.partition and is_named:
                epoch.ending = "cancel"

    def deliver(self, frame):
        for at, id_ in enumerate(frame.id):
            is_streamed, has_lease = at in frame.streams.at, self.has_lease()
            message = Message(id_, frame.payload[at], is_streamed=is_streamed, had_lease=has_lease)
            message.key, message.deadline_ms = frame.key[at], clock_ms() + frame.timeout_ms[at]
            self.messages[id_] = message
            message.epoch = self.epochs[frame.partition[at], frame.epoch[at]]
            if len(message.epoch.queue) < 4 or not does("has-a-short-queue"):
                message.epoch.queue.append(message)
            else:
                self.answer(message, error(errors.REASON_OVERLOADED))
        for id_, size in zip(frame.streams.window_id, frame.streams.window_bytes, strict=True):
            message = self.messages[id_]
            message.window += 0 if does("never-widens-the-window") else size
            message.is_withdrawn |= size == 0


def stop(stopping):
    stopping.set()
    if does("drops-the-stream-at-sigterm"):
        Stream.newest.is_leaving = True
    Stream.newest.write(closing=True)


async def main():
    stopping, has_attached, failures = asyncio.Event(), False, 0
    if not does("dies-at-sigterm"):
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop, stopping)
    while not stopping.is_set() or does("returns-after-sigterm"):
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        if does("accepts-only-small-frames"):
            options.append(("grpc.max_receive_message_length", 1 << 20))
        async with grpc.aio.insecure_channel(os.environ["PARTI_ADDRESS"], options) as channel:
            if does("reads-the-store"):
                await channel.unary_unary("/parti.v1.KV/Get")(b"")
            stream = Stream()
            reason = await stream.serve(channel)
        has_attached |= stream.is_welcomed
        failures = 0 if stream.is_welcomed else failures + 1
        if reason == errors.REASON_CONFLICT and not does("returns-after-conflict"):
            break
        if does("exits-with-its-stream") and stream.is_welcomed and reason is None:
            break
        if failures and does("connects-only-once" if has_attached else "needs-its-sidecar-first"):
            break
        await asyncio.sleep(0.02)


if __name__ == "__main__":
    print("the scripted worker starts")  # noqa: T201
    asyncio.run(main())
