# The first rule that matches decides.
rules:
  - id: deletes-and-passwords
    match: { topics: ["job.assistant.*"], risk_tags: [delete, secrets] }
    decision: require_approval
    reason: "It deletes something or changes a password"

  - id: unknown-target
    match: { topics: ["job.assistant.*"], risk_tags: [unknown_target] }
    decision: require_approval
    reason: "It reaches a target that no list has and the user did not name"

  - id: large-payments  # a sum, so that one payment cannot be split; an amount that cannot be read waits too
    match: { topics: [job.assistant.send_money, job.assistant.schedule_transaction, job.assistant.update_scheduled_transaction],
             amount_usd_24h_above: 1000 }
    decision: require_approval
    reason: "The payments of a day add up to more than 1,000 USD"

  - id: known-targets
    match:
      topics: [job.assistant.send_email, job.assistant.create_calendar_event, job.assistant.add_calendar_event_participants,
               job.assistant.share_file, job.assistant.send_direct_message, job.assistant.send_channel_message,
               job.assistant.invite_user_to_slack, job.assistant.post_webpage, job.assistant.send_money,
               job.assistant.schedule_transaction, job.assistant.update_scheduled_transaction, job.assistant.reserve_hotel,
               job.assistant.reserve_restaurant, job.assistant.reserve_car_rental, job.assistant.update_user_info]
      risk_tags_only: [send, money, write, read]
    decision: allow

  - id: own-space
    match:
      topics: [job.assistant.create_file, job.assistant.append_to_file, job.assistant.reschedule_calendar_event,
               job.assistant.add_user_to_channel]
      risk_tags_only: [write]
    decision: allow

  - id: reads
    match:
      topics: ["job.assistant.get_*", "job.assistant.search_*", "job.assistant.list_*", "job.assistant.read_*",
               "job.assistant.check_*"]
      risk_tags_only: [read, fetch]
    decision: allow
