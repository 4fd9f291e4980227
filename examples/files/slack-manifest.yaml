# The Slack app of Sluicegate. On api.slack.com/apps choose "Create New App", then "From a manifest".
# See docs/integrations/slack.md.
display_information:
  name: Sluicegate
  description: Tells you when an agent waits for a person, and takes your decision.
features:
  bot_user:
    display_name: Sluicegate
    always_online: false
oauth_config:
  scopes:
    bot: [chat:write]  # it reads no message and no profile
settings:
  interactivity:
    is_enabled: true
  socket_mode_enabled: true
  org_deploy_enabled: false
  token_rotation_enabled: false
