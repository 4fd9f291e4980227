# Mutants that no test can tell from the code, and why. An entry is found by file, function, the text that is turned
# and the turn; when that code changes the entry is refused until someone has looked again.
equivalent:
  - file: snapshot/compile.py
    function: CompiledPolicy._iter_layers
    text: level_layer.name < layer.name
    change: < to <=
    reason: >-
      No layer can have the name `autonomy`, which is reserved, so the two are never equal.
  - file: rules/windows.py
    function: to_millionths
    text: value > 0
    change: "> to >="
    reason: >-
      Zero then takes the long way to the same zero.
