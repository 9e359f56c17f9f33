"""Takes one request from a tenant's quota: `python client.py ADDRESS TENANT`."""

import sys

import grpc

messages, services = grpc.protos_and_services("quota.proto")

if __name__ == "__main__":
    address, tenant = sys.argv[1:]
    with grpc.insecure_channel(address.removeprefix("http://")) as channel:
        quota = services.QuotaStub(channel)
        reply = quota.Take(messages.TakeRequest(), metadata=[("x-tenant", tenant)], timeout=30)
    print(f"{tenant}: allowed, {reply.left} left" if reply.allowed else f"{tenant}: refused")
