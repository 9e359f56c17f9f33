"""The HTTP/1.1 server, with the types that its handlers use. It knows no route."""
