//! Request and response bodies of the HTTP API, shared by the node, the admin client and the CLI.
