"""Sends one GET by HTTP/3 for each line of JSON on stdin, and prints each response as a line of JSON.

A line has `name` for the handshake, `authority` and `path`. With `keep`, it uses the connection of the line before.
Arguments: address and port.
"""

import asyncio
import contextlib
import json
import ssl
import sys

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.h3.connection import H3_ALPN, H3Connection
from aioquic.h3.events import HeadersReceived
from aioquic.quic.configuration import QuicConfiguration

TIMEOUT_SECONDS = 10


class Client(QuicConnectionProtocol):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.http = H3Connection(self._quic)
        self.events = asyncio.Queue()

    def quic_event_received(self, event):
        for each in self.http.handle_event(event):
            self.events.put_nowait(each)

    async def get(self, authority, path):
        fields = {":method": "GET", ":scheme": "https", ":authority": authority, ":path": path}
        headers = [(name.encode(), value.encode()) for name, value in fields.items()]
        self.http.send_headers(self._quic.get_next_available_stream_id(), headers, end_stream=True)
        self.transmit()
        response = {"status": 0, "body": ""}
        while True:
            event = await self.events.get()
            if isinstance(event, HeadersReceived):
                response["status"] = int(dict(event.headers)[b":status"])
            else:
                response["body"] += event.data.decode()
            if event.stream_ended:
                return response


async def open_connection(connections, request):
    settings = QuicConfiguration(
        alpn_protocols=H3_ALPN, server_name=request["name"], verify_mode=ssl.CERT_NONE
    )
    if "pair" in request:
        settings.load_cert_chain(request["pair"])
    address, port = sys.argv[1:]
    opening = connect(address, int(port), configuration=settings, create_protocol=Client)
    return await connections.enter_async_context(opening)


async def main():
    async with contextlib.AsyncExitStack() as connections:
        client = None
        while line := await asyncio.to_thread(sys.stdin.readline):
            request = json.loads(line)
            try:
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    if not request.get("keep"):
                        client = await open_connection(connections, request)
                    response = await client.get(request["authority"], request["path"])
            except (ConnectionError, TimeoutError) as error:
                response = {"status": 0, "body": repr(error)}
            print(json.dumps(response), flush=True)


asyncio.run(main())
