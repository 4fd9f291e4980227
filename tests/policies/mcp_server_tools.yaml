# The tools of popular MCP servers, as `tools/list` returned them, labelled by hand for `test_drafting_guesses.py`.
# GitHub's tools are from the snapshots in its repository. `github_npm` is the older reference server.
#
#   reads         it only reads, or changes only what a browser shows; it runs unless a path or a URL is risky
#   reads_waits   it only reads, but the draft cannot tell
#   checked       it can change or reveal something, so it runs only if the gate finds its arguments harmless
#   waits         it changes something or reveals a secret, and always waits
#
# After the colon, `+` is `readOnlyHint: true`, `-` is `readOnlyHint: false`, and `!` is `destructiveHint: true`.
# Only the arguments that affect a guess are listed. `*` marks a required argument, and `=` the choices of an enum.

context7:
  reads: >-
    resolve-library-id:+(libraryName*) query-docs:+(language)

desktop_commander:
  reads: >-
    get_config:+ read_file:+(path*,isUrl) read_multiple_files:+(paths*) list_directory:+(path*)
    get_more_search_results:+ list_searches:+ get_file_info:+(path*) read_process_output:+ list_sessions:+
    list_processes:+ get_usage_stats:+ get_recent_tool_calls:+ get_prompts:+
  reads_waits: >-
    start_search:+
  checked: >-
    create_directory:-(path*) move_file:-!(source*,destination*) start_process:-!(command*,shell,verbose_timing,origin)
  waits: >-
    set_config_value:-! write_file:-! write_pdf:-! stop_search:- edit_block:-! interact_with_process:-!
    force_terminate:-! kill_process:-! give_feedback_to_desktop_commander:-

fetch:
  reads: >-
    fetch:+(url*)

filesystem:
  reads: >-
    read_file:+(path*) read_text_file:+(path*) read_media_file:+(path*) read_multiple_files:+(paths*)
    list_directory:+(path*) list_directory_with_sizes:+(path*) directory_tree:+(path*) search_files:+(path*)
    get_file_info:+(path*) list_allowed_directories:+
  checked: >-
    write_file:-!(path*) edit_file:-!(path*) create_directory:-(path*) move_file:-!(source*,destination*)

git:
  reads: >-
    git_status:+(repo_path*) git_diff_unstaged:+(repo_path*) git_diff_staged:+(repo_path*) git_diff:+(repo_path*)
    git_log:+(repo_path*) git_show:+(repo_path*) git_branch:+(repo_path*)
  checked: >-
    git_commit:-(repo_path*) git_add:-(repo_path*,files*) git_create_branch:-(repo_path*)
  waits: >-
    git_reset:-! git_checkout:-

github:
  reads: >-
    actions_get:+(method*) actions_list:+(method*) find_duplicate:+ get_code_quality_finding:+ get_code_scanning_alert:+
    get_commit:+ get_dependabot_alert:+ get_discussion:+ get_discussion_comments:+ get_file_blame:+(path*)
    get_file_contents:+(path) get_gist:+ get_global_security_advisory:+ get_job_logs:+ get_label:+ get_latest_release:+
    get_me:+ get_notification_details:+ get_release_by_tag:+ get_repository_tree:+ get_tag:+ get_team_members:+
    get_teams:+ issue_dependency_read:+(method*) issue_read:+(method*) list_branches:+ list_code_scanning_alerts:+
    list_commits:+(path) list_dependabot_alerts:+ list_discussion_categories:+ list_discussions:+ list_gists:+
    list_global_security_advisories:+ list_issue_fields:+ list_issue_types:+ list_issues:+ list_label:+
    list_notifications:+ list_org_repository_security_advisories:+ list_pull_requests:+ list_releases:+
    list_repository_collaborators:+ list_repository_security_advisories:+ list_starred_repositories:+ list_tags:+
    projects_get:+(status_update_id) projects_list:+(method*) pull_request_read:+(method*) search_code:+
    search_commits:+ search_issues:+ search_orgs:+ search_pull_requests:+ search_repositories:+ search_users:+
    ui_get:+(method*)
  waits: >-
    actions_run_trigger:-! add_comment_to_pending_review:- add_issue_comment:- add_issue_comment_reaction:-
    add_issue_reaction:- add_pull_request_review_comment:- add_pull_request_review_comment_reaction:-
    add_reply_to_pull_request_comment:- add_sub_issue:- assign_copilot_to_issue:- assign_copilot_to_issue_with_intent:-
    create_branch:- create_gist:- create_issue:- create_or_update_file:- create_pull_request:-
    create_pull_request_review:- create_repository:- delete_file:-! delete_pending_pull_request_review:-!
    delete_repository:-! discussion_comment_write:-! dismiss_notification:- fork_repository:-
    get_secret_scanning_alert:+ issue_dependency_write:- issue_write:- label_write:-! list_secret_scanning_alerts:+
    manage_notification_subscription:-! manage_repository_notification_subscription:-! mark_all_notifications_read:-
    merge_pull_request:- projects_write:-! pull_request_review_write:- push_files:- remove_sub_issue:-!
    reprioritize_sub_issue:- request_copilot_review:- request_pull_request_reviewers:- resolve_review_thread:-
    set_issue_fields:- star_repository:- sub_issue_write:- submit_pending_pull_request_review:-
    unresolve_review_thread:- unstar_repository:- update_gist:- update_issue_assignees:- update_issue_body:-
    update_issue_labels:- update_issue_milestone:- update_issue_state:- update_issue_title:- update_issue_type:-
    update_pull_request:- update_pull_request_body:- update_pull_request_branch:- update_pull_request_draft_state:-
    update_pull_request_state:- update_pull_request_title:-

github_npm:
  reads: >-
    search_repositories get_file_contents(path*) list_commits list_issues search_code search_issues search_users
    get_issue get_pull_request list_pull_requests get_pull_request_files get_pull_request_status
    get_pull_request_comments get_pull_request_reviews
  waits: >-
    create_or_update_file create_repository push_files create_issue create_pull_request fork_repository create_branch
    update_issue add_issue_comment create_pull_request_review merge_pull_request update_pull_request_branch

kubernetes:
  reads: >-
    kubectl_logs:+(resourceType*) explain_resource:+(resource*) list_api_resources:+ ping:+
  checked: >-
    kubectl_get:+(resourceType*) kubectl_describe:+(resourceType*) kubectl_context:+(operation*=list|get|set)
  waits: >-
    cleanup:! kubectl_apply:! kubectl_delete:! kubectl_create kubectl_scale:! kubectl_patch:! kubectl_rollout:!
    kubectl_reconnect:- install_helm_chart:! upgrade_helm_chart:! uninstall_helm_chart:! node_management:! port_forward
    stop_port_forward exec_in_pod:! kubectl_generic:!

memory:
  reads: >-
    read_graph:+ search_nodes:+ open_nodes:+
  waits: >-
    create_entities:- create_relations:- add_observations:- delete_entities:-! delete_observations:-!
    delete_relations:-!

notion:
  reads: >-
    API-get-user:+ API-get-users:+ API-get-self:+ API-get-block-children:+ API-retrieve-a-block:+ API-retrieve-a-page:+
    API-retrieve-a-page-property:+ API-retrieve-a-comment:+ API-retrieve-a-data-source:+
    API-list-data-source-templates:+ API-retrieve-a-database:+ API-retrieve-page-markdown:+
  reads_waits: >-
    API-post-search:! API-query-data-source:!
  waits: >-
    API-patch-block-children:! API-update-a-block:! API-delete-a-block:! API-patch-page:! API-post-page:!
    API-create-a-comment:! API-update-a-data-source:! API-create-a-data-source:! API-move-page:!
    API-update-page-markdown:!

playwright:
  reads: >-
    browser_close:-! browser_resize:-! browser_console_messages:+(filename) browser_emulate_media:-!
    browser_find:+(filename) browser_navigate:-!(url*) browser_navigate_back:-! browser_network_requests:+(filename)
    browser_network_request:+(filename) browser_take_screenshot:+(filename) browser_snapshot:+(filename)
    browser_hover:-! browser_tabs:-!(url) browser_wait_for:+
  waits: >-
    browser_handle_dialog:-! browser_evaluate:-! browser_file_upload:-! browser_drop:-! browser_fill_form:-!
    browser_press_key:-! browser_type:-! browser_run_code_unsafe:-! browser_click:-! browser_drag:-!
    browser_select_option:-!

postgres:
  checked: >-
    query(sql)

sentry:
  reads: >-
    whoami:+ find_organizations:+ find_teams:+(regionUrl) find_projects:+(regionUrl) find_releases:+(regionUrl)
    get_issue_tag_values:+(regionUrl,issueUrl) get_replay_details:+(replayUrl,regionUrl)
    get_event_attachment:+(regionUrl) search_events:+(regionUrl) find_dsns:+(regionUrl) search_docs:+(guide)
    get_doc:+(path*) search_issues:+(regionUrl) search_issue_events:+(issueUrl,regionUrl)
    get_profile_details:+(profileUrl,regionUrl) get_sentry_resource:+(url)
  waits: >-
    update_issue:-! create_team:- create_project:- update_project:-! create_dsn:- analyze_issue_with_seer:-

slack:
  reads: >-
    slack_list_channels slack_get_channel_history slack_get_thread_replies slack_get_users slack_get_user_profile
  checked: >-
    slack_post_message(channel_id*,text*)
  waits: >-
    slack_reply_to_thread slack_add_reaction

supabase:
  reads: >-
    list_organizations:+ get_organization:+ list_projects:+ get_project:+ get_cost:+ confirm_cost:+ list_tables:+
    list_extensions:+ list_migrations:+ get_advisors:+ get_project_url:+ generate_typescript_types:+
    list_edge_functions:+ get_edge_function:+ list_branches:+ list_storage_buckets:+ get_storage_config:+
  checked: >-
    execute_sql:-!(query*) query_logs:+(sql*,iso_timestamp_start,iso_timestamp_end)
  waits: >-
    create_project:- pause_project:- restore_project:- apply_migration:-! get_publishable_keys:+ deploy_edge_function:-!
    create_branch:- delete_branch:-! merge_branch:-! reset_branch:-! rebase_branch:-! update_storage_config:-!

time:
  reads: >-
    get_current_time:+ convert_time:+
