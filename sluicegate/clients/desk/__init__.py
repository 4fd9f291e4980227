"""A live view of a desk's approval requests, as the `Reviewer` client and the web UI show them to people.

Start reading at `view`, which follows the log. `fold` keeps the state, and `entry` builds what one person may see of
one request. `request` defines that `Request` and decrypts its texts, `titles` decrypts titles in the background, and
`effects` and `permits` put a request's effects and permits into words.
"""
