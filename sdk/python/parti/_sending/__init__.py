"""The client side: pending messages and the stream that carries them."""
