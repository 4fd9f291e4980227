"""Format text for people, and make text from others safe to show in a terminal, a page or a spreadsheet.

- `safe_text` escapes or removes characters that could hide or change what a person reads. Start here.
- `spreadsheets` keeps exported text from running as a formula.
- `urls` removes passwords from URLs before they are shown or logged.
- `formatting` formats counts, percentages and times.
- `progress` counts long work, and says how far it has come.
"""
