# completed: the letter goes out at once.
# The workflow reads the customer's message, so add --payload='{"customer": "c-1", "text": "Where is my parcel?"}'
draft: { result: { text: "Your parcel comes tomorrow." }, after_sec: 8 }
customer: { result: { vip: false } }
send: { result: { sent: true } }
