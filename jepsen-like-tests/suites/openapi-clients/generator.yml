post_hooks: []
# Media types that the generator does not know. Without these it only skips the two responses.
content_type_overrides:
  application/vnd.pennon.backup: application/octet-stream
