"""Links between gateways: each carries many streams, with a flow-control window for each."""
