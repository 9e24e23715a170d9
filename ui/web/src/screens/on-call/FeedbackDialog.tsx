// The dialog that marks a page or a rule as noise.

import { type ReactElement, useState } from "react";
import type { FeedbackVerdict } from "../../api/generated";
import { ON_CALL_PATH } from "../../api/onCall";
import { TextField } from "../../components/inputs";
import { clip } from "../../lib/format";
import { VERDICT_LABELS } from "./events";
import { ActionDialog } from "./responder";

const EXPLANATIONS: Record<FeedbackVerdict, string> = {
  false: "There was no problem.",
  not_actionable: "There was a problem, but it needed no response.",
  badly_described: "The alert did not explain the problem or what to do.",
};

interface FeedbackDialogProps {
  title: string;
  subject: { page: string } | { alertname: string };
}

export function FeedbackDialog({ title, subject }: FeedbackDialogProps): ReactElement {
  const [verdict, setVerdict] = useState<FeedbackVerdict>();
  const [comment, setComment] = useState("");
  return (
    <ActionDialog
      title={`Feedback on ${clip(title, 60)}`}
      submitLabel="Send feedback"
      successMessage="Feedback recorded"
      request={(by) => ({
        path: `${ON_CALL_PATH}/feedback`,
        method: "POST",
        json: { ...subject, verdict, comment: comment.trim() || undefined, by },
      })}
    >
      <div className="section" role="radiogroup" aria-label="Verdict">
        {(Object.keys(EXPLANATIONS) as FeedbackVerdict[]).map((value) => (
          <label key={value} className="on-call-choice row">
            <input type="radio" name="verdict" required onChange={() => setVerdict(value)} />
            <span>
              <strong>{VERDICT_LABELS[value]}</strong>{" "}
              <span className="secondary">{EXPLANATIONS[value]}</span>
            </span>
          </label>
        ))}
      </div>
      <TextField label="Comment" placeholder="Optional" value={comment} onChange={setComment} />
      <p className="secondary">Feedback ranks the rule under Noisy rules. It does not stop notifications.</p>
    </ActionDialog>
  );
}
