"""What `parti entities` asks of a worker besides calls: inspections, repairs and conversions."""
