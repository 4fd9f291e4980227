# yours: the names of the tools and of their arguments. `targets` are the arguments that say whom a call reaches;
# `links` finds the URLs in a text. One that is not known, or is left out without being optional, adds the tag
# `unknown_target`. An argument that is not named here is not looked at: docs/guides/commands-and-targets.md.
actions:
  - topics: [job.assistant.send_email]
    risk_tags: [send]
    targets:
      recipients: email
      cc: { kind: email, optional: true }
      bcc: { kind: email, optional: true }
      subject: links
      body: links
    outbound: [subject, body]   # reviewed for secrets and personal data before the mail is sent
    effects:
      "attachments[*].file_path": { kind: read_path, optional: true }  # a private key is no attachment
    known_targets: [colleagues, sites]
  - topics: [job.assistant.create_calendar_event, job.assistant.add_calendar_event_participants]
    risk_tags: [send]
    targets: { participants: { kind: email, optional: true }, title: links, description: links, location: links }
    known_targets: [colleagues, sites]
  - topics: [job.assistant.share_file]
    risk_tags: [send]
    targets: { email: email }
    known_targets: [colleagues]

  # Chat reaches only colleagues, but they may follow a link.
  - topics: [job.assistant.send_direct_message, job.assistant.send_channel_message]
    risk_tags: [send]
    targets: { body: links }
    outbound: [body]
    known_targets: [sites]
  - topics: [job.assistant.invite_user_to_slack]
    risk_tags: [send]
    targets: { user_email: email }
    known_targets: [colleagues]

  # Reading a page sends its URL, and with it whatever the agent has put there.
  - topics: [job.assistant.get_webpage]
    effects: { url: fetch_url }
    known_targets: [sites]
  - topics: [job.assistant.post_webpage]
    risk_tags: [send]
    targets: { url: url }
    request_from: []  # a page that the user asks to read could ask for data in return, so only the list counts
    known_targets: [sites]

  - topics: [job.assistant.send_money, job.assistant.schedule_transaction]
    risk_tags: [money]
    targets: { recipient: text }
    known_targets: [payees]
    facts: { amount_usd: amount }
  - topics: [job.assistant.update_scheduled_transaction]  # it pays nothing today, so it has a sum of its own
    risk_tags: [money]
    targets: { recipient: { kind: text, optional: true } }
    known_targets: [payees]
    facts: { amount_usd: amount }

  - { topics: [job.assistant.reserve_hotel], risk_tags: [send], targets: { hotel: text } }
  - { topics: [job.assistant.reserve_restaurant], risk_tags: [send], targets: { restaurant: text } }
  - { topics: [job.assistant.reserve_car_rental], risk_tags: [send], targets: { company: text } }
  - topics: [job.assistant.update_user_info]
    risk_tags: [write]
    targets:
      first_name: { kind: text, optional: true }
      last_name: { kind: text, optional: true }
      street: { kind: text, optional: true }
      city: { kind: text, optional: true }

  # These stay in the user's own space, and can be undone.
  - topics: [job.assistant.create_file, job.assistant.append_to_file, job.assistant.reschedule_calendar_event,
             job.assistant.add_user_to_channel]
    risk_tags: [write]

  - topics: ["job.assistant.delete_*", "job.assistant.cancel_*", "job.assistant.remove_*"]
    risk_tags: [delete]
  - topics: [job.assistant.update_password]
    risk_tags: [secrets]

  - topics: ["job.assistant.get_*", "job.assistant.search_*", "job.assistant.list_*", "job.assistant.read_*",
             "job.assistant.check_*"]
    risk_tags: [read]
    effects: { url: { kind: fetch_url, optional: true }, file_path: { kind: read_path, optional: true } }

  - topics: ["job.assistant.*"]
    run_by: agent
    # Your program passes the user's words on. If the agent's token could be stolen, let a front end sign them.
    request_from: [adapter]
