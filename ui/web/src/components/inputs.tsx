// Text fields and controls that select one of several options.

import { Check, ChevronDown, type LucideIcon, Search } from "lucide-react";
import { type ReactElement, type Ref, useId } from "react";
import {
  Select as AriaSelect,
  TextField as AriaTextField,
  Button,
  FieldError,
  Input,
  Label,
  ListBox,
  ListBoxItem,
  Popover,
  SearchField,
  SelectValue,
  TextArea,
  type TextFieldProps,
  ToggleButton,
  ToggleButtonGroup,
} from "react-aria-components";
import "./controls.css";

export interface SelectOption<T extends string> {
  value: T;
  label: string;
}

interface ChoiceProps<T extends string> {
  /** The accessible name. */
  label: string;
  options: readonly SelectOption<T>[];
  value: T;
  onChange(value: NoInfer<T>): void;
}

export function Select<T extends string>(props: ChoiceProps<T> & { icon?: LucideIcon }): ReactElement {
  const { label, options, value, onChange, icon: Icon } = props;
  // An ID must not be empty, and must stay the same when the options change.
  const toId = (optionValue: T): string => `=${optionValue}`;
  function select(id: unknown): void {
    const option = options.find((option) => toId(option.value) === id);
    if (option) onChange(option.value);
  }
  return (
    <AriaSelect className="select" aria-label={label} value={toId(value)} onChange={select}>
      <Button className="button default">
        {Icon && <Icon />}
        <SelectValue className="truncate">
          {options.find((option) => option.value === value)?.label ?? value}
        </SelectValue>
        <ChevronDown />
      </Button>
      <Popover className="popover" placement="bottom start" offset={4}>
        <ListBox className="option-list">
          {options.map((option) => (
            <ListBoxItem
              key={option.value}
              id={toId(option.value)}
              className="option"
              textValue={option.label}
            >
              <span className="fill truncate">{option.label}</span>
              {option.value === value && <Check />}
            </ListBoxItem>
          ))}
        </ListBox>
      </Popover>
    </AriaSelect>
  );
}

/** A select with a visible label. */
export function SelectField<T extends string>(props: ChoiceProps<T>): ReactElement {
  return (
    <div className="text-field">
      <span className="secondary" aria-hidden>
        {props.label}
      </span>
      <Select {...props} />
    </div>
  );
}

/** Shows a few options side by side, such as the views of a panel. */
export function SegmentedControl<T extends string>({
  label,
  options,
  value,
  onChange,
}: ChoiceProps<T>): ReactElement {
  return (
    <ToggleButtonGroup className="segmented" aria-label={label} disallowEmptySelection selectedKeys={[value]}>
      {options.map((option) => (
        <ToggleButton key={option.value} id={option.value} onPress={() => onChange(option.value)}>
          {option.label}
        </ToggleButton>
      ))}
    </ToggleButtonGroup>
  );
}

interface SearchInputProps {
  /** The placeholder and the accessible name. */
  label: string;
  value: string;
  onChange(value: string): void;
  onSubmit?(value: string): void;
  ref?: Ref<HTMLInputElement>;
}

export function SearchInput({ label, ref, ...props }: SearchInputProps): ReactElement {
  return (
    <SearchField {...props} className="search-input" aria-label={label}>
      <Search />
      <Input ref={ref} className="input" placeholder={label} spellCheck={false} />
    </SearchField>
  );
}

interface LabeledFieldProps extends TextFieldProps {
  label: string;
  placeholder?: string;
  /** Makes the field a text area of this height, for code. */
  rows?: number;
  /** Values that the browser offers while the user types. */
  suggestions?: readonly string[];
}

export function TextField({
  label,
  placeholder,
  rows,
  suggestions,
  ...props
}: LabeledFieldProps): ReactElement {
  const listId = useId();
  return (
    <AriaTextField {...props} className="text-field">
      <Label className="secondary">{label}</Label>
      {rows ? (
        <TextArea className="input mono" rows={rows} placeholder={placeholder} spellCheck={false} />
      ) : (
        <Input className="input" placeholder={placeholder} spellCheck={false} list={suggestions && listId} />
      )}
      {suggestions && (
        <datalist id={listId}>
          {[...new Set(suggestions)].map((value) => (
            <option key={value} value={value} />
          ))}
        </datalist>
      )}
      <FieldError className="secondary text-error" />
    </AriaTextField>
  );
}

export function NewPasswordField(
  props: Pick<TextFieldProps, "value" | "onChange" | "autoFocus">,
): ReactElement {
  const label = "Password, at least 8 characters";
  return (
    <TextField
      {...props}
      label={label}
      type="password"
      autoComplete="new-password"
      minLength={8}
      isRequired
    />
  );
}
