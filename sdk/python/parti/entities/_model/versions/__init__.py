"""Changes of saved classes: their shapes, the list of safe changes, and typed conversion.

A value is read only by the classes that saved it, or by classes that differ in a listed way. This
package works on annotations and objects, and knows neither rows nor calls.
"""
