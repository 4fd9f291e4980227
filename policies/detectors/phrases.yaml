# Phrases in texts for customers: unapproved promises, legal threats, and customers who need a person.
detectors:
  - id: promise
    class: promise
    confidence: low
    keywords: [guarantee, promise, rest assured, you have my word, no matter what, assure you]
    pattern: '(?i)\b(?:(?:we|i) (?:can |will |hereby |fully |personally |do )?(?:guarantee|promise|assure you)|rest assured(?: that)? (?:we|you|your)|(?:is|are|be) (?:fully |absolutely |100 ?% )?guaranteed|guaranteed (?:refund|delivery|return|approval|results?)|you have my word|no matter what,? (?:we|you))'
  - id: promise_of_money
    class: promise
    confidence: low
    keywords: [refund, compensat, reimburse, credit]
    pattern: '(?i)\b(?:we|i)(?: will|''ll| shall) (?:definitely|certainly|always|absolutely|fully|immediately|of course)?\s?(?:refund|compensate|reimburse|credit) (?:you|the full|your|all|everything)'
  - id: legal_threat
    class: legal_threat
    confidence: low
    keywords: [legal action, lawsuit, lawyer, attorney, sue, court, litigation, legal proceedings, solicitor, desist, small claims, press charges]
    pattern: '(?i)\b(?:(?:take|taking|pursue|pursuing|threaten\w*|consider\w*|initiate|initiating|face) (?:\w+ )?(?:legal action|legal proceedings|litigation)|(?:file|filing|bring|face) (?:a |an )?(?:class[- ]action )?lawsuit|(?:my|our|your|his|her|their) (?:lawyers?|attorneys?|solicitors?|legal counsel)\b|(?:will|going to|shall|could|may|can) sue\b|(?:take|taking|see) (?:you|us|them|this) (?:to|in) court|small claims court|cease[- ]and[- ]desist|press(?:ing)? charges|(?:contact(?:ed|ing)?|hir(?:e|ed|ing)|speak(?:ing)? (?:to|with)) (?:a|an|my) (?:lawyer|attorney|solicitor))'
  - id: vip
    class: vip
    confidence: low
    keywords: [vip, important customer, important client, key account, strategic account, platinum, executive escalation]
    pattern: '(?i)(?:^|[\s\x00\x01"''(\[,.:;!?-])(vips?(?:-[a-z]+)?|very important (?:customer|client|person)|(?:most|our) important (?:customer|client)s?|key account|strategic account|platinum (?:customer|member|tier|account)|executive escalation)(?:[\s"'')\],.:;!?]|\z)'
